"""A run's result reads as on the command line. The cases are those of the Rust unit tests."""

import os

import pytest
from support import cli

import fluvial
from fluvial import Cause, Run
from fluvial._kinds import MIGRATE
from fluvial._progress import reporter
from fluvial._text import human_bytes, human_duration

SOCKETS = {"reason": "Unsupported", "count": 1200, "outcome": "left out", "example": "<b>", "message": "it is a socket"}
SECRET = {"reason": "Unreadable", "count": 1, "outcome": "failed", "example": "secret", "remedy": "make it readable"}


def run_with(**status):
    return Run(None, MIGRATE, {"metadata": {"name": "op", "namespace": "team"}, "spec": {}, "status": status})


def test_sizes_and_times_have_about_three_digits():
    sizes = map(human_bytes, [0, 1023, 1024, 1280, 64_614, 120_376_525, (1 << 30) - 1])
    assert list(sizes) == ["0 B", "1023 B", "1.0 KiB", "1.2 KiB", "63.1 KiB", "115 MiB", "1.0 GiB"]
    times = map(human_duration, [0.26, 9.96, 59.6, 3590, 11_100, 345_600])
    assert list(times) == ["0.3 s", "10 s", "1 min", "1 h", "3 h 5 min", "4 days"]


def test_a_cause_is_one_line():
    assert str(Cause(**SOCKETS)) == '1,200 left out, such as "<b>" (it is a socket)'
    assert str(Cause(**SECRET)) == '1 failed: "secret"; make it readable'
    assert str(Cause("Foreign", 1, "kept", "é\x1b\n\u202e")) == r'1 kept: "é\u{1b}\n\u{202e}"'


# `run.notes` has the advice. In a flow of several steps, `run.step(NAME)` has each step's result.
def test_a_failure_has_the_causes_and_the_notes():
    run = run_with(
        phase="Failed",
        message="1 entry could not be copied",
        changes={"added": 5},
        report={"reasons": {"Unreadable": 1, "Refused": 3, "Added": 5}, "causes": [SECRET]},
        sourceReport={"reasons": {"Unsupported": 1200}, "causes": [SOCKETS]},
        notes=["use --delete-foreign"],
    )
    assert run.causes == [Cause(**SECRET), Cause(**SOCKETS)] and run.notes == ["use --delete-foreign"]
    assert str(run._failure()).splitlines() == [
        "DataMigrate 'op' failed: 1 entry could not be copied",
        '  1 failed: "secret"; make it readable',
        '  1,200 left out, such as "<b>" (it is a socket)',
        "  and 3 more for other causes",
        "  use delete_foreign=True",
    ]


def test_the_bar_and_a_notebook_show_the_result(capsys):
    run = run_with(
        phase="Complete",
        message="done",
        progress={"bytesDone": 64_614, "bytesTotal": 64_614},
        changes={"added": 4822, "removed": 1, "removedForeign": 1, "compared": 3},
        report={"causes": [SOCKETS]},
        notes=["a note"],
    )
    with reporter(run.name, True) as report:
        report(run.progress)
    shown = capsys.readouterr().err
    assert "63.1 KiB of 63.1 KiB, Complete: done" in shown
    assert shown.endswith(f"\n  4,822 added, 2 removed, 3 found equal\n  {Cause(**SOCKETS)}\n  a note\n")
    assert "&lt;b&gt;" in run._repr_html_() and "<b>" not in run._repr_html_()


def test_a_sync_has_the_causes_that_the_command_prints(fleet, client, source, tmp_path, monkeypatch):
    for name in ("one", "two"):
        os.mkfifo(source / name)
    client.sync(source, tmp_path / "copy", name="first")
    [cause] = client.get_run("first").causes
    assert (cause.reason, cause.count, cause.example) == ("Unsupported", 2, "one")
    monkeypatch.setenv("FLUVIAL_KUBECONFIG", str(fleet.kubeconfig))
    assert f"  {cause}" in cli("op", "wait", "first", "-n", client.namespace).splitlines()


def test_a_failed_sync_names_the_file(client, source, tmp_path):
    client.sync(source, tmp_path / "copy")
    (source / "blocked").write_text("a file")
    (tmp_path / "copy/blocked").mkdir()
    (tmp_path / "copy/blocked/theirs").write_text("in the way")
    with pytest.raises(fluvial.CommandFailed, match=r'\n  1 failed: "blocked"'):
        client.sync(source, tmp_path / "copy")
