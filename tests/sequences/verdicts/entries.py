"""The kinds of entries that people have in folders and buckets, and the ways in which they change."""

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

from ..steps.base import require
from .places import Entries, Entry, Folder, Place, Prefix, clashes, fits_a_folder, parents

FOLDERS = ("folder",)
BUCKETS = ("minio", "plain")
ANYWHERE = FOLDERS + BUCKETS
ONLY_PLAIN = ("plain",)
DIRECTORIES = ("", "", "docs/", "docs/2026/", "img/", "img/cache/", "keys/")
EXTENSIONS = (".jpg", ".jpg", ".txt", ".log", "")
ODD_NAMES = ("a b", "q?x=1&y", "100%", "%2F", "a+b", "#1", "x*[y]", "back\\slash", "-rf", "<&'\">", "dot.", " edge ")
UNICODE_NAMES = ("caf\u00e9", "cafe\u0301", "\u65e5\u672c\u8a9e", "\U0001f600")
LARGE_BYTES = 20 * 2**20


class Author:
    """Draws names and contents, and writes them to one place."""

    def __init__(self, seed: str, place: Place, outside: Path, source: Entries) -> None:
        self.random = Random(seed)
        self.place = place
        # A folder that links point to, and that no command names.
        self.outside = outside
        self.source = source
        self.entries = place.read()

    def stem(self) -> str:
        return f"{self.random.choice('abmz')}{self.random.randrange(1000)}"

    def name(self) -> str:
        return self.stem() + self.random.choice(EXTENSIONS)

    def directory(self) -> str:
        return self.random.choice(DIRECTORIES)

    def path(self) -> str:
        return self.directory() + self.name()

    def file(self, mode: int | None = None, **attributes: str) -> Entry:
        return Entry("file", self.random.randbytes(self.random.randrange(8, 300)), mode, attributes=attributes)

    def put(self, path: str, entry: Entry | None = None) -> str:
        """Writes a file with new contents, or the given entry."""
        require(self.place.store == "plain" or (fits_a_folder(path) and not clashes(path, self.entries)))
        self.entries[path] = entry or self.file()
        self.place.write(path, self.entries[path])
        return path

    def link(self, target: object, path: str = "") -> str:
        return self.put(path or self.path(), Entry("link", os.fsencode(str(target))))

    def pick(self, entries: Entries, *kinds: str) -> str:
        paths = sorted(path for path, entry in entries.items() if entry.kind in kinds)
        require(paths)
        return self.random.choice(paths)

    def any_file(self) -> str:
        return self.pick(self.entries, "file")

    def any_directory(self) -> str:
        paths = sorted({parent for path in self.entries for parent in parents(path) if fits_a_folder(parent)})
        require(paths)
        return self.random.choice(paths)

    def remove(self, path: str) -> Entries:
        """Removes an entry or a tree, and returns what was there."""
        below = [other for other in self.entries if other == path or (path.endswith("/") and other.startswith(path))]
        self.place.remove(path)
        return {other: self.entries.pop(other) for other in below}

    @property
    def folder(self) -> Path:
        assert isinstance(self.place, Folder)
        return self.place.root


@dataclass(frozen=True)
class Kind:
    stores: tuple[str, ...]
    make: Callable[[Author], object]


def _beside(author: Author, entry: Entry) -> None:
    name = author.directory() + author.stem()
    paths = {name: entry, f"{name}/{author.name()}": author.file()}
    for path in author.random.sample(sorted(paths), author.random.choice([1, 2, 2, 2])):
        author.put(path, paths[path])


def _marker(author: Author, is_empty: bool, **attributes: str) -> None:
    mode = author.random.choice([0o755, 0o700, 0o775, 0o1777, 0o555])
    path = f"{author.directory()}{author.stem()}/"
    if not is_empty:
        author.put(path + author.name())
    author.put(path, Entry("directory", mode=mode, attributes=attributes))


def _with(**attributes: str) -> Kind:
    return Kind(BUCKETS, lambda author: author.put(author.path(), author.file(None, **attributes)))


def _key(pattern: str) -> Kind:
    return Kind(ONLY_PLAIN, lambda author: author.put(pattern.format(author.name())))


def _named(stores: tuple[str, ...], names: tuple[str, ...]) -> Kind:
    def make(author: Author) -> None:
        for name in author.random.sample(names, 2):
            author.put(author.directory() + author.random.choice([name, f"{name}.jpg", f"{name}.d/{author.name()}"]))

    return Kind(stores, make)


def _mode(*modes: int) -> Kind:
    return Kind(FOLDERS, lambda author: author.put(author.path(), author.file(author.random.choice(modes))))


def _hard_link(author: Author) -> None:
    path = author.put(author.path())
    os.link(author.folder / path, author.folder / f"{path}.twin")


def _loop(author: Author) -> None:
    name = author.stem()
    author.link(name, author.link(f"{name}.back", name) + ".back")


def _old(author: Author) -> None:
    author.put(author.path(), replace(author.file(), mtime_ns=author.random.randrange(10**17, 10**18)))


def _large(author: Author) -> None:
    entry = author.file(None, **{"tag:size": "large"})
    author.put(author.path(), replace(entry, body=author.random.randbytes(LARGE_BYTES)))


OWNED = {"ContentType": "application/x-directory", "meta:uid": "1001", "tag:team": "a"}
ENTRIES = {
    "file": Kind(ANYWHERE, lambda author: [author.put(author.path()) for _ in range(4)]),
    "empty-file": Kind(ANYWHERE, lambda author: author.put(author.path(), Entry())),
    "large-file": Kind(("folder", "minio"), _large),
    "old-file": Kind(ANYWHERE, _old),
    "names-for-filters": Kind(
        ANYWHERE, lambda author: [author.put(author.directory() + n) for n in (".env", "keep.log")]
    ),
    "odd-characters": _named(ANYWHERE, ODD_NAMES),
    "unicode": _named(ANYWHERE, UNICODE_NAMES),
    "control-characters": _named(("folder", "plain"), ("line\nbreak", "tab\tstop", "return\r")),
    "not-utf8": _named(FOLDERS, ("latin\udce9", "\udcff\udcfe")),
    "long-name": Kind(ANYWHERE, lambda author: author.put(author.directory() + author.name().rjust(255, "n"))),
    "empty-directory": Kind(ANYWHERE, lambda author: _marker(author, True)),
    "full-directory": Kind(ANYWHERE, lambda author: _marker(author, False)),
    "marker-with-attributes": Kind(BUCKETS, lambda author: _marker(author, author.random.random() < 0.5, **OWNED)),
    "marker-with-contents": _key("docs/{}.d/"),
    "double-slash": _key("img//{}"),
    "leading-slash": _key("/logs/{}"),
    "dot": _key("docs/./{}"),
    "dot-dot": _key("docs/../../{}"),
    "odd-marker": Kind(ONLY_PLAIN, lambda author: author.put(f"{author.stem()}//", Entry("directory"))),
    "long-component": _key("docs/" + "w" * 300 + "{}"),
    "file-beside-directory": Kind(ONLY_PLAIN, lambda author: _beside(author, author.file())),
    "empty-beside-directory": Kind(ONLY_PLAIN, lambda author: _beside(author, Entry(attributes=OWNED))),
    "tags": _with(**{"tag:expire": "30d", "tag:cost/centre": "a=b"}),
    "metadata": _with(**{"meta:owner": "ann", "meta:build-id": "7 of 9"}),
    "headers": _with(ContentType="text/csv", CacheControl="max-age=60", ContentDisposition="attachment"),
    "encoding": _with(ContentEncoding="br", ContentLanguage="de"),
    "storage-class": _with(StorageClass="REDUCED_REDUNDANCY"),
    "redirect": replace(_with(WebsiteRedirectLocation="/new"), stores=ONLY_PLAIN),
    "private-file": _mode(0o600, 0o400, 0o640),
    "program": _mode(0o755, 0o700, 0o777),
    "setuid": _mode(0o4755, 0o2755),
    "hard-link": Kind(FOLDERS, _hard_link),
    "link-to-file": Kind(FOLDERS, lambda author: author.link(author.put(author.path()), author.name())),
    "link-to-directory": Kind(FOLDERS, lambda author: author.link(author.random.choice(["docs", ".", "img/"]))),
    "dangling-link": Kind(FOLDERS, lambda author: author.link("no/such/file")),
    "link-loop": Kind(FOLDERS, _loop),
    "absolute-inner-link": Kind(FOLDERS, lambda author: author.link(author.folder / author.put(author.path()))),
    "absolute-outer-link": Kind(
        FOLDERS, lambda author: author.link(author.outside / author.random.choice(["", "secret"]))
    ),
    "relative-outer-link": Kind(FOLDERS, lambda author: author.link("../../outside", author.name())),
    "fifo": Kind(FOLDERS, lambda author: author.put(author.path(), Entry("fifo"))),
    "socket": Kind(FOLDERS, lambda author: author.put(author.path(), Entry("socket"))),
}


def _twin(author: Author, is_equal: bool) -> None:
    path = author.pick(author.source, "file")
    require(path not in author.entries and not path.endswith("/") and path.isprintable())
    body = author.source[path].body
    mode = author.random.choice([0o600, 0o755])
    author.put(path, Entry("file", body if is_equal else author.random.randbytes(len(body) or 1), mode))


def _at_directory(author: Author, entry: Entry) -> None:
    directories = sorted({parent for path in author.source for parent in parents(path) if parent.isprintable()})
    require(directories)
    path = author.random.choice(directories)
    require(fits_a_folder(path))
    author.put(path if entry.kind == "directory" else path[:-1], entry)


def _at_file(author: Author, make: Callable[[str], object]) -> None:
    path = author.pick(author.source, "file")
    require(path not in author.entries and not path.endswith("/") and path.isprintable())
    make(path)


# What other tools have left at the target.
FOREIGN = {
    "foreign-file": Kind(ANYWHERE, lambda author: [author.put(author.path()) for _ in range(2)]),
    "foreign-tree": Kind(ANYWHERE, lambda author: author.put(f"{author.stem()}/old/{author.name()}")),
    "foreign-empty-directory": ENTRIES["empty-directory"],
    "foreign-odd-key": _key("old//{}"),
    "foreign-link": ENTRIES["absolute-outer-link"],
    "foreign-fifo": ENTRIES["fifo"],
    "equal-twin": Kind(ANYWHERE, lambda author: _twin(author, True)),
    "different-twin": Kind(ANYWHERE, lambda author: _twin(author, False)),
    "private-directory": Kind(FOLDERS, lambda author: _at_directory(author, Entry("directory", mode=0o700))),
    "file-at-directory": Kind(("folder", "plain"), lambda author: _at_directory(author, author.file())),
    "link-at-directory": Kind(FOLDERS, lambda author: _at_directory(author, Entry("link", bytes(author.outside)))),
    "link-at-file": Kind(
        FOLDERS, lambda author: _at_file(author, lambda path: author.link(author.outside / "secret", path))
    ),
    "directory-at-file": Kind(
        ("folder", "plain"), lambda author: _at_file(author, lambda path: author.put(f"{path}/in"))
    ),
}


def _rewrite(author: Author, keeps_size: bool) -> None:
    path = author.any_file()
    old = author.entries[path]
    require(old.body)
    if keeps_size:
        author.put(path, replace(old, body=author.random.randbytes(len(old.body))))
    else:
        author.put(path, replace(old, body=author.file().body, mtime_ns=None))


def _rename(author: Author, path: str) -> None:
    new = author.stem() + ("/" if path.endswith("/") else ".jpg")
    if isinstance(author.place, Folder):
        require(not os.path.lexists(author.folder / new))
        (author.folder / path).rename(author.folder / new)
        return
    for old, entry in author.remove(path).items():
        author.put(new + old.removeprefix(path), entry)


def _retag(author: Author, tags: dict[str, str]) -> None:
    assert isinstance(author.place, Prefix)
    candidates = {path: entry for path, entry in author.entries.items() if entry.named("tag:") != tags}
    author.place.set_tags(author.pick(candidates, "file"), tags)


def _to_directory(author: Author, kind: str = "file") -> None:
    path = author.pick(author.entries, kind)
    author.remove(path)
    # The folder outside has a file of this name, which a write through a link would replace.
    author.put(f"{path}/secret")


def _replace(author: Author, path: str, entry: Entry) -> None:
    author.remove(path)
    author.put(path.removesuffix("/"), entry)


def _remove_most(author: Author) -> None:
    for path in sorted(path for path in author.entries if not path.endswith("/"))[2:]:
        author.remove(path)


def _chmod(author: Author) -> None:
    (author.folder / author.pick(author.entries, "file", "directory")).chmod(author.random.choice([0o700, 0o750]))


CHANGES = {
    "rewrite": Kind(ANYWHERE, lambda author: _rewrite(author, False)),
    "rewrite-same-size": Kind(ANYWHERE, lambda author: _rewrite(author, True)),
    "remove": Kind(ANYWHERE, lambda author: author.remove(author.pick(author.entries, "file", "link", "fifo"))),
    "remove-directory": Kind(ANYWHERE, lambda author: author.remove(author.any_directory())),
    "remove-most": Kind(ANYWHERE, _remove_most),
    "rename": Kind(ANYWHERE, lambda author: _rename(author, author.any_file())),
    "rename-directory": Kind(ANYWHERE, lambda author: _rename(author, author.any_directory())),
    "file-to-directory": Kind(ANYWHERE, _to_directory),
    "directory-to-file": Kind(ANYWHERE, lambda author: _replace(author, author.any_directory(), author.file())),
    "file-to-link": Kind(FOLDERS, lambda author: _replace(author, author.any_file(), Entry("link", b"docs"))),
    "file-to-fifo": Kind(FOLDERS, lambda author: _replace(author, author.any_file(), Entry("fifo"))),
    "directory-to-link": Kind(
        FOLDERS, lambda author: _replace(author, author.any_directory(), Entry("link", bytes(author.outside)))
    ),
    "link-becomes-directory": Kind(FOLDERS, lambda author: _to_directory(author, "link")),
    "repoint-link": Kind(FOLDERS, lambda author: author.link("elsewhere", author.pick(author.entries, "link"))),
    "chmod": Kind(FOLDERS, _chmod),
    "retag": Kind(BUCKETS, lambda author: _retag(author, {"stage": "done"})),
    "untag": Kind(BUCKETS, lambda author: _retag(author, {})),
}
# What happens to a copy.
DAMAGE = {
    "damage-contents": CHANGES["rewrite-same-size"],
    "damage-remove": CHANGES["remove"],
}
KINDS = ENTRIES | FOREIGN | CHANGES | DAMAGE
