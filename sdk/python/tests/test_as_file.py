"""The real files that `as_file` gives."""

import errno
import fcntl
import os
import random
import subprocess
import tarfile

import pytest

LARGE = random.Random(2).randbytes(3 << 20)


@pytest.fixture
def files(tmp_path):
    (tmp_path / "model/shards").mkdir(parents=True)
    (tmp_path / "model/shards/1").write_bytes(LARGE)
    (tmp_path / "model/shards/2").write_bytes(b"old")
    (tmp_path / "model/serve.sh").touch(0o755)
    (tmp_path / "model/best").symlink_to("shards/1")
    return tmp_path / "model"


def contents(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


# Promise: python/real-files
@pytest.mark.parametrize("cached", [False, True])
def test_a_directory_is_packed_whole_and_is_private(client, files, tmp_path, cached):
    model = client.create_dataset("model", files)
    expected = contents(files)
    if cached:
        model.preload().run().wait()
    with model.as_file("") as path:
        subprocess.run(["tar", "-cf", tmp_path / "model.tar", "-C", path, "."], check=True)
        subprocess.run(["cp", "-r", path, tmp_path / "copy"], check=True)
        assert (path / "best").stat().st_mtime == pytest.approx((files / "best").stat().st_mtime, abs=0.001)
        for name in expected:
            with (path / name).open("r+b") as file:
                file.write(b"changed")
    with tarfile.open(tmp_path / "model.tar") as archive:
        assert {one.name[2:]: archive.extractfile(one).read() for one in archive if one.isfile()} == expected
    assert contents(tmp_path / "copy") == contents(files) == expected
    assert {name: model.read_bytes(name) for name in expected} == expected
    assert [name for name in expected if os.access(tmp_path / "copy" / name, os.X_OK)] == ["serve.sh"]


def test_a_copy_goes_on_where_the_kernel_gives_up(client, files, monkeypatch):
    tried = []

    def clone(*_):
        tried.append("clone")
        raise OSError(errno.EOPNOTSUPP, "no shared blocks")

    def copy_range(source, target, count, offset, _):
        tried.append("range")
        if offset:
            raise OSError(errno.EXDEV, "another file system")
        return os.pwrite(target, os.pread(source, min(count, 2), 0), 0)

    model = client.create_dataset("model", files)
    monkeypatch.setattr(fcntl, "ioctl", clone)
    monkeypatch.setattr(os, "copy_file_range", copy_range, raising=False)
    with model.as_file("shards") as path:
        assert contents(path) == contents(files / "shards")
    assert tried == ["clone", "range", "range"] * 2
