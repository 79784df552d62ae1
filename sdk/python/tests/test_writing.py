"""Writing without a mount, from Python and with `fluvial dataset cp`."""

import errno
import os
import random
import subprocess
import sys
import tempfile
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path

import fsspec
import pandas as pd
import pytest
from support import behind_a_proxy, cli, needs_root, refusal, until

import fluvial
from fluvial._fs import changes

# More than a request, and than a part in a bucket.
LARGE = random.Random(1).randbytes((9 << 20) + 1)
NOBODY = 65534


@contextmanager
def fails(number, match=None):
    with pytest.raises(OSError, match=match) as caught:
        yield
    assert caught.value.errno == number, caught.value


@pytest.fixture(params=["folder", "bucket"])
def out(request, client, tmp_path):
    if request.param == "folder":
        return client.create_dataset("out", tmp_path / "new", writable=True)
    options = request.getfixturevalue("s3")
    return client.create_dataset("out", f"s3://bucket/{client.namespace}", options=options, writable=True)


@pytest.fixture
def folder(client, source):
    return client.create_dataset("out", source, writable=True)


def test_a_writer_sees_its_changes_at_once(out):
    fs, url = out.fs, out.url
    frame = pd.DataFrame({"year": [1, 1, 2], "fare": [3.0, 9.0, 18.0]})
    frame.to_parquet(url("one.parquet"))
    assert pd.read_parquet(url("one.parquet")).equals(frame)
    frame.to_parquet(url("parts"), partition_cols=["year"])
    assert pd.read_parquet(url("parts")).fare.sum() == 30
    for data in (LARGE, b"", b"a"):
        out.write_bytes("deep/ü +%&#/file", data)
        assert out.read_bytes("deep/ü +%&#/file") == data
    fs.mv(url("deep/ü +%&#/file"), url("logs/log"))
    with out.open("logs/log", "a") as file:
        file.write("b")
    with out.open("logs/a.zip", "wb") as file, zipfile.ZipFile(file, "w") as archive:
        archive.writestr("inner", "zipped")
    fs.mv(url("logs"), url("moved"), recursive=True)
    fs.rm([url("deep"), url("parts")], recursive=True)
    fs.mkdir(url("hollow"))
    for _ in range(2):
        assert out.glob("**/*") == ["hollow", "moved", "moved/a.zip", "moved/log", "one.parquet"]
        assert out.read_bytes("moved/log") == b"ab"
        assert zipfile.ZipFile(out.open("moved/a.zip")).read("inner") == b"zipped"
        assert out.flush().files == 3

    for number, call, path in [
        (errno.EISDIR, fs.touch, "moved"),
        (errno.ENOTDIR, fs.touch, "moved/log/below"),
        (errno.EEXIST, fs.mkdir, "moved"),
        (errno.EEXIST, lambda path: fs.put_file(__file__, path, mode="create"), "moved/log"),
        (errno.ENOTEMPTY, fs.rmdir, "moved"),
        (errno.ENOENT, fs.rm_file, "typo"),
        (errno.EROFS, fs.rmdir, ""),
    ]:
        with fails(number):
            call(url(path))


# The command and the SDK write without a mount. Both clients wait five minutes for a store that is away. Of two
# writers, the last to finish wins, and `exclusive` is not atomic on NFS and S3. An agent accepts 64 uploads at once. If
# it stops, a file `.fluvial-tmp-…` or an incomplete multipart upload stays behind.
#
# If an exception leaves a `with dataset.open(...)` block, nothing is stored. But `fsspec.open`, the option
# `compression` and pandas close the file despite the exception, which stores a partial file outside a transaction.
# hub/src/routes/datasets/source.rs lists the HTTP requests.
# Promise: writable-mounts/whole-file
def test_a_file_appears_whole_or_not_at_all(out):
    def put(data, **query):
        out._hub.send("PUT", f"{out._path}/source/file", data, {"path": "new/file", "upload": "u", **query})

    with pytest.raises(KeyError), out.open("file", "wb") as file:
        file.write(b"half")
        raise KeyError
    with pytest.raises(KeyError), out.fs.transaction:
        out.write_bytes("file", b"whole")
        raise KeyError
    with pytest.raises(fluvial.Invalid, match="announced"):
        put(b"short", size=6)
    put(b"ab", more=True)
    with pytest.raises(fluvial.Invalid, match="continues at offset 2"):
        put(b"d", offset=3)
    with pytest.raises(fluvial.Conflict, match="send the file again"):
        put(b"c", offset=2)
    put(b"ab", more=True)
    assert out.rescan().ls() == []
    for more in (True, False):
        put(b"cd", offset=2, more=more)
    assert out.read_bytes("new/file") == b"abcd"


@pytest.mark.parametrize("mounted", [False, pytest.param(True, marks=needs_root)])
def test_checkpoints_are_saved_as_lightning_does(out, mounted, tmp_path, request):
    if mounted:
        request.addfinalizer(out.mount(tmp_path / "mount").delete)
    fs, path = fsspec.url_to_fs(out.url("runs/0/last.ckpt"))
    for epoch in (b"1", b"22"):
        with fs.transaction, fs.open(path, "wb") as file:
            file.write(epoch)
        assert fs.cat(out.url("runs/0/*")) == {path: epoch}


def test_a_user_without_root_writes_to_a_fleet_of_their_own():
    command = [sys.executable, Path(__file__).with_name("unprivileged.py")]
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        if os.geteuid() == 0:
            os.chown(home, NOBODY, NOBODY)
            # This interpreter may be in root's home.
            reads = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
            command = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", *reads, *command]
        subprocess.run(command, cwd=home, env=os.environ | {"HOME": home, "TMPDIR": home}, check=True, timeout=200)


# Another process that may write finds a new file by its name at once.
def test_another_process_finds_a_file_before_its_scan(folder, monkeypatch):
    monkeypatch.setattr(changes, "affect", lambda *_: False)
    for name in ("new", "readme"):
        folder.write_bytes(name, b"written")
        assert folder.read_bytes(name) == b"written"


# In a folder, a new entry gets the owner and the group write permission of its directory, if the agent may set them.
# A replaced file keeps its mode, without the setuid bit.
@needs_root
def test_new_files_belong_to_the_owner_of_their_directory(folder, source):
    os.chown(source / "train", 1234, 5678)
    (source / "train").chmod(0o775)
    (source / "readme").chmod(0o4750)
    folder.fs.pipe({folder.url("train/new/file"): b"", folder.url("readme"): b""})
    found = [(source / name).stat() for name in ("train/new", "train/new/file", "readme")]
    expected = [(1234, 5678, 0o775), (1234, 5678, 0o664), (0, 0, 0o750)]
    assert [(one.st_uid, one.st_gid, one.st_mode & 0o7777) for one in found] == expected


# The agent refuses protected paths, `.ssh`, system directories such as `/etc`, and paths through a symlink.
def test_refusals_say_why(client, dataset, folder, source, tmp_path):
    with fails(errno.EROFS, "writable=True"):
        dataset.open("new", "wb")
    with fails(errno.EROFS, "never changes"):
        folder.fs.touch(folder.url("new", version=1))
    with fails(errno.EROFS, "exclude"):
        client.create_dataset("some", source, exclude="*.txt", writable=True).write_bytes("new", b"")
    mounts = [{"mountPoint": f"file://{source}", "path": "/in", "readOnly": True}]
    with fails(errno.EROFS, "readOnly"):
        client.create_dataset("in", writable=True, spec={"mounts": mounts}).write_bytes("in/new", LARGE)
    with fails(errno.EACCES, "only through a mount"):
        folder.write_bytes(".ssh/config", b"")
    (source / "away").symlink_to(tmp_path)
    with fails(errno.ENOTDIR, "symbolic link"):
        folder.write_bytes("away/new", b"")
    assert not (tmp_path / "new").exists() and sorted(os.listdir(source)) == ["away", "readme", "train"]


# Promise: writable-mounts/write-right
def test_a_share_allows_no_writing(client, folder, tmp_path):
    user, kubeconfig = client.namespace, tmp_path / "kubeconfig"
    cli("user", "create", user, "-f", kubeconfig)
    assert folder.share(user, groups="lab") == [user, "lab"]
    assert f"user {user}, group lab" in cli("dataset", "share", "out", "-n", client.namespace)
    with fluvial.Client(kubeconfig, namespace=client.namespace) as guest:
        shared = guest.get_dataset("out")
        assert shared.read_bytes("readme") == b"hello"
        for call in (shared.fs.touch, shared.fs.rm_file):
            with fails(errno.EACCES):
                call(shared.url("readme"))
    assert folder.unshare(user) == ["lab"]


# Where the dataset has a writable mount or volume, the SDK writes there, under a name that begins with `.fluvial-tmp-`,
# and appends only the new bytes.
@needs_root
def test_a_mount_is_the_single_writer_and_its_files_are_readable_after_it(client, source, tmp_path):
    out = client.create_dataset("out", source, spec={"accessModes": ["ReadWriteOnce"]})
    with out.mount(tmp_path / "mount") as path:
        (path / "new").write_text("mounted")
        assert "ReadWriteOnce" in refusal("dataset", "cp", __file__, "out:", "-n", client.namespace)
    assert cli("dataset", "cat", "out:new", "-n", client.namespace) == "mounted"


# Promise: writable-mounts/hold-end
def test_a_cutover_loses_no_write(folder, storage, source):
    run, count = folder.cutover(storage, deadline=120).run(), 0
    while not run.refresh().done:
        folder.write_bytes(f"new/{count}", b"x")
        count += 1
    run.wait()
    folder.write_bytes("after", b"x")
    assert folder.flush().files == count + 3 and not (source / "after").exists()


def test_cp_copies_in_both_directions(client, out, source, tmp_path):
    command = ("dataset", "cp", "-n", client.namespace)
    (source / "large").write_bytes(LARGE)
    (source / "hollow").mkdir()
    (source / "readme").chmod(0o755)
    assert "copied 3 files" in cli(*command, source, "out:in")
    cli(*command, "out:in", tmp_path / "back")
    subprocess.run(["diff", "-r", source, tmp_path / "back"], check=True)
    assert os.access(tmp_path / "back/readme", os.X_OK)
    (source / "readme").write_text("again")
    assert "--force" in refusal(*command, source / "large", "out:in")
    assert "never changes" in refusal(*command, source, "out@1:")
    assert "out:in/readme" in cli(*command, source / "readme", "out:in", "--force")
    assert cli("dataset", "cat", "out:in/readme", "-n", client.namespace) == "again"


# A symlink that points out of the dataset is refused, and so is a rename that would make one point out.
#
# `rm` and `mv` act on a link itself.
@needs_root
@pytest.mark.parametrize("mounted", [False, True])
def test_links_are_moved_and_removed_as_links(out, tmp_path, mounted):
    fs, url = out.fs, out.url
    with ExitStack() as stack:
        mount = stack.enter_context(out.mount(tmp_path / "mount"))
        (mount / "runs/a/step-1").mkdir(parents=True)
        (mount / "runs/a/step-1/weights").write_text("weights")
        (mount / "runs/a/latest").symlink_to(mount / "runs/a/step-1")
        (mount / "runs/a/best").symlink_to("step-1/weights")
        (mount / "runs/a/outer").symlink_to("../../runs")
        if not mounted:
            stack.close()
        with pytest.raises(OSError, match=r"outside the tree|not permitted"):
            fs.mv(url("runs/a"), url("a"), recursive=True)
        fs.mv(url("runs/a"), url("runs/b"), recursive=True)
        fs.rm(url("runs/b/o*"), recursive=True)
        out.flush()
        links = {one["name"].rpartition("/")[2]: one.get("destination") for one in fs.ls(url("runs/b"))}
        assert links == {"best": None, "latest": "step-1", "step-1": None}
        fs.rm(url("runs/b/latest"), recursive=True)
        fs.pipe(url("runs/b/step-1/weights"), b"newer")
        assert out.read_bytes("runs/b/best") == b"newer"
        assert out.ls("runs/b") == ["runs/b/best", "runs/b/step-1"]


@pytest.mark.parametrize("cached", [False, True])
def test_a_reader_cannot_write_through_as_file(dataset, source, cached):
    if cached:
        dataset.preload().run()
    for _ in range(20):
        with dataset.as_file("readme") as path, suppress(OSError), path.open("r+b") as file:
            file.write(b"HELLO")
        assert dataset.read_bytes("readme") == (source / "readme").read_bytes() == b"hello"
    with dataset.as_file("readme") as path:
        assert path.resolve().read_bytes() == b"hello"
    (source / "large").write_bytes(LARGE)
    with dataset.rescan().as_file("large") as path, suppress(OSError), path.open("r+b") as file:
        file.write(b"HELLO")
    assert dataset.read_bytes("large") == (source / "large").read_bytes() == LARGE


def test_a_damaged_copy_on_this_machine_is_not_read(client, dataset, source, tmp_path):
    (source / "large").write_bytes(LARGE)
    dataset.rescan()
    dataset.sync(client.create_storage(f"near-{client.namespace}", tmp_path / "near", cluster="a")).run()
    for file in (tmp_path / "near").glob("*/[lr]*"):
        file.write_bytes(file.read_bytes()[:-1] + b"?")
    dataset.refresh()
    assert (dataset.read_bytes("readme"), dataset.read_bytes("large")) == (b"hello", LARGE)


def test_appends_in_a_transaction_add_up(out):
    out.write_bytes("log", b"0")
    with out.fs.transaction:
        for name, mode, data in [("log", "ab", b"1"), ("log", "ab", b"2"), ("new", "wb", b"a"), ("new", "ab", b"b")]:
            with out.open(name, mode) as file:
                file.write(data)
    assert (out.read_bytes("log"), out.read_bytes("new")) == (b"012", b"ab")


# While the store is away, the SDK retries, even a change whose outcome is unknown. If it then finds a file where it
# was to create one exclusively, it reports that unknown outcome.
def test_writers_wait_out_an_outage_that_loses_the_reply_to_their_change(client, s3, tmp_path, caplog):
    (one := tmp_path / "one").write_bytes(b"1")
    cases = {
        "replaced": (b"PUT /", lambda fs, url: fs.pipe_file(url("old"), b"new"), {"old": b"new"}),
        "removed": (b"DELETE /", lambda fs, url: fs.rm_file(url("old")), {}),
        "moved": (b"DELETE /", lambda fs, url: fs.mv(url("old"), url("new")), {"new": b"old"}),
        "created": (
            b"PUT /",
            lambda fs, url: fs.put_file(one, url("new"), mode="create"),
            {"new": b"1", "old": b"old"},
        ),
    }
    with ThreadPoolExecutor(len(cases)) as pool, ExitStack() as stack:
        running = {}
        for name, (request, change, _) in cases.items():
            dataset, store = stack.enter_context(behind_a_proxy(client, s3, name))
            dataset.fs.pipe_file(dataset.url("old"), b"old")
            store.fails_after = request
            running[name] = dataset, store, pool.submit(change, dataset.fs, dataset.url)
        for name, (dataset, store, call) in running.items():
            # The outage lasts until the agent has given up.
            until(lambda name=name: any("retrying" in line and f"/{name}" in line for line in caplog.messages))
            store.down = False
            with fails(errno.EIO, "not known whether the change was made") if name == "created" else nullcontext():
                call.result()
            found = {Path(path).name: dataset.fs.cat_file(path) for path in dataset.fs.find(dataset.url(""))}
            assert found == cases[name][2], name
