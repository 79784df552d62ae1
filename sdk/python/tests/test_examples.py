"""The manual, the README and the notebook run as they are written."""

import os

import psutil
import pytest
from support import ROOT, needs_root, run_page, until


@pytest.fixture(autouse=True)
def newcomer(s3, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLUVIAL_KUBECONFIG", "")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setenv("S3_BUCKET", "bucket")
    monkeypatch.setenv("S3_ENDPOINT", s3["endpoint"])
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", s3["access_key_id"])
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", s3["secret_access_key"])


# `pip install ./sdk/python` gives the SDK alone, whose `LocalFleet` and some methods need the program in `$FLUVIAL_BIN`
# or on PATH. `Client` never reads kubectl's kubeconfig. An `exec` plugin works if it prints a token. After
# `SourceChanged`, `rescan()` finds the new version.
@needs_root
def test_manual():
    fleet = run_page("docs/guides/python.md", lambda block: "vineyard" not in block)["fleet"]
    fleet.stop()
    directory = fleet.data_dir
    assert not directory.exists()
    until(lambda: not any(str(directory) in str(one.info) for one in psutil.process_iter(["cmdline", "cwd"])))


def test_readme(capsys):
    run_page("README.md")
    assert "12.5" in capsys.readouterr().out


def test_notebook():
    import nbclient
    import nbformat
    from traitlets.config import Config

    notebook = nbformat.read(ROOT / "sdk/python/examples/quickstart.ipynb", as_version=4)
    # Unix sockets cannot collide with the ports of other tests.
    nbclient.execute(notebook, timeout=200, startup_timeout=200, config=Config(KernelManager={"transport": "ipc"}))
    output = str([cell.get("outputs") for cell in notebook.cells])
    assert "s3://bucket/quickstart" in output and "100%" in output and "trained here: [3. 2.]" in output
    assert os.geteuid() != 0 or "trained there: [3. 2.]" in output
