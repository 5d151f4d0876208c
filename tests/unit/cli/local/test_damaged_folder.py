"""Commands report the file, line and field of damage in a run's folder."""

import pytest
from tests.unit.cli import runs

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.local.attempts import begin
from fedward_cli.observation.observe import History
from fedward_cli.report import write_report


def resume(out, documents):
    begin(Folder(out), documents)
    History(out)


READERS = {
    "run": resume,
    "report": lambda out, _: write_report(out),
}


@pytest.mark.parametrize(
    ("reader", "name", "content", "message"),
    [
        ("run", "run/attempt.json", b"", ": Invalid JSON: EOF while parsing a value at line 1 column 0: "),
        ("run", "run/attempt.json", b"[1]", ": Input should be an object: "),
        ("run", "run/attempt.json", b"{}", ": attempt: Field required: "),
        ("run", "run/attempt.json", b'{"attempt": 0}', ": attempt: Input should be greater than "),
        ("run", "run/plan.json", b"\xff", ": Invalid JSON: "),
        ("run", "metrics.jsonl", b'\n{"round": -1, "site": "north"}\n', ":2: round: Input should be "),
        ("run", "rounds.jsonl", b'{"round": 10001}\n', ":1: round: Input should be less than "),
        ("report", "result.json", b'{"startedAt": "0001-01-01T00:00:00Z"}', ": "),
        ("report", "metrics.jsonl", b'{"round": 1, "site": "../north"}\n', ":1: site: String should match pattern "),
        ("report", "baselines.json", b'{"central": 1}', ": central: Input should be "),
    ],
)
def test_the_error_has_file_line_field_and_a_hint(reader, name, content, message, tmp_path, documents):
    folder = Folder(tmp_path / "out")
    folder.make()
    begin(folder, documents)
    runs.write(folder.out, runs.result(), runs.records())
    (folder.out / name).write_bytes(content)

    with pytest.raises(InputError) as error:
        READERS[reader](folder.out, documents)

    assert str(error.value).startswith(f"{folder.out / name}{message}")
    assert str(error.value).endswith("the file is damaged, or not from a run; restore it, or name another folder")
