import pytest


@pytest.fixture
def source(tmp_path):
    return tmp_path / "export"


@pytest.fixture
def out(tmp_path):
    return tmp_path / "dataset"


@pytest.fixture
def run(command, source, out, tmp_path, monkeypatch):
    """Import, and return all that is printed."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def run_import(*options, rules=None, source=source, out=out, code=0):
        if rules is not None:
            (tmp_path / "rules.yaml").write_text(rules)
            options += ("--rules", tmp_path / "rules.yaml")
        return "".join(command("data", "import", source, out, *options, code=code))

    return run_import
