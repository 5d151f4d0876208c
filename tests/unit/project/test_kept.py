"""What a release has written is reused only for the same input."""

from tests.kept import kept_folder


def test_a_step_runs_again_only_if_its_files_or_arguments_have_changed(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    calls = []

    def repeat(folder, times):
        calls.append(times)
        (folder / "output").write_text(times * (folder / "input").read_text())

    def output_for(text, times):
        with kept_folder("a test") as kept:
            (kept.path / "input").write_text(text)
            kept.once(repeat, kept.path, times)
            written = (kept.path / "output").read_text()
            (kept.path / "output").write_text("changed by today's code")
            return written

    assert [output_for("a", 2), output_for("a", 2), output_for("b", 2), output_for("b", 1)] == ["aa", "aa", "bb", "b"]
    assert calls == [2, 2, 1]
