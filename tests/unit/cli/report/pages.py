"""Add example images to a report, and parse its HTML."""

from html.parser import HTMLParser

import numpy as np

from fedward_cli.report import write_report


class Page(HTMLParser):
    """The elements and the visible text of a page."""

    def __init__(self, out):
        super().__init__()
        self.elements = []
        self._open = []
        self._words = []
        self.source = write_report(out).read_text(encoding="utf-8")
        self.feed(self.source)
        self.close()
        assert not self._open
        self.text = " ".join("".join(self._words).split())

    def handle_starttag(self, tag, attrs):
        self.elements.append((tag, dict(attrs)))
        if tag in ("td", "th"):
            self._words.append(" ")
        if tag not in ("meta", "img"):
            self._open.append(tag)

    def handle_startendtag(self, tag, attrs):
        self.elements.append((tag, dict(attrs)))

    def handle_endtag(self, tag):
        assert self._open.pop() == tag

    def handle_data(self, data):
        if self._open[-1:] != ["style"]:
            self._words.append(data)


def add_example(out, site, **changes):
    truth = np.zeros((2, 8, 8), np.bool_)
    truth[0, 2:6, 2:6] = truth[1, 3:5, 3:5] = True
    arrays = {
        "labels": np.array(["case 1"]),
        "regions": np.array(["liver", "tumour"]),
        "image_0": np.linspace(0, 1, 64, dtype=np.float32).reshape(8, 8),
        "truth_0": truth,
        "prediction_0": np.zeros_like(truth),
        "dice_0": np.array(0.25),
    }
    (out / "examples").mkdir(exist_ok=True)
    np.savez(out / "examples" / f"{site}.npz", **(arrays | changes))
