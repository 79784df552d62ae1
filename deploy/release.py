#!/usr/bin/env python3
"""Packs the program as users install it: an archive, a wheel, an image and the charts, with their checksums.

    deploy/release.py [--program FILE] [--out FOLDER]

Without --program it builds one with `cargo build --release`, which takes long. It needs cargo and Python 3.15 or newer.
The program needs glibc (the version is in the wheel's name) and libgcc where it runs; the image has both.
"""

import argparse
import base64
import gzip
import hashlib
import io
import json
import os
import platform
import re
import runpy
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
SDK = ROOT / "sdk/python"
BILL = "fluvial.spdx.json"
# By their directories in deploy/.
CHARTS = {"chart": "fluvial", "hub-chart": "fluvial-hub", "multicluster": "fluvial-multicluster"}
LICENCE_FILES = re.compile(r"^(licen[cs]e|copying|notice|copyright|unlicense)", re.IGNORECASE)


class Release(NamedTuple):
    """What every file of a release shows."""

    version: str
    commit: str


def release_of(program: Path) -> Release:
    """The release that `fluvial --version` prints."""
    printed = subprocess.run([program, "--version"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    if not (match := re.fullmatch(r"fluvial (\S+) \(commit (\w+)\)", printed)):
        sys.exit(f"{program} is not a build of this checkout: its --version prints {printed!r}")
    return Release(match[1], match[2])


def build() -> Path:
    """Builds the program as it is shipped."""
    command = ["cargo", "build", "--locked", "--release", "--package", "fluvial", "--message-format", "json"]
    lines = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
    programs = [str(message["executable"]) for message in map(json.loads, lines) if message.get("executable")]
    return Path(programs[-1])


def oldest_glibc(program: bytes) -> tuple[int, int]:
    """The version of glibc that the program needs, by the symbols that it asks for."""
    versions = [(int(major), int(minor)) for major, minor in re.findall(rb"GLIBC_(\d+)\.(\d+)", program)]
    return max(versions, default=(2, 17))


def bill_of(image: Path) -> dict[str, object]:
    """The bill of materials of what is linked into the program: that of its image, without the machine's libraries."""
    with tarfile.open(image) as archive:

        def read(name: str) -> bytes:
            file = archive.extractfile(name)
            assert file is not None, f"{image} has no {name}"
            return file.read()

        [layer] = json.loads(read("manifest.json"))[0]["Layers"]
        with tarfile.open(fileobj=io.BytesIO(read(layer))) as files:
            file = files.extractfile(BILL)
            assert file is not None, f"{image} has no {BILL}"
            bill: dict[str, object] = json.load(file)
    packages = [package for package in json.loads(json.dumps(bill["packages"])) if "packageFileName" not in package]
    known = {package["SPDXID"] for package in packages}
    relationships = json.loads(json.dumps(bill["relationships"]))
    of_program = [relation for relation in relationships if relation["relatedSpdxElement"] in known]
    namespace = f"{bill['documentNamespace']}/program"
    return bill | {"packages": packages, "relationships": of_program, "documentNamespace": namespace}


def licences(bill: dict[str, object]) -> str:
    """The licence texts of all linked packages, each once, under the names of the packages that use it."""
    metadata = json.loads(
        subprocess.run(
            ["cargo", "metadata", "--locked", "--format-version", "1"], cwd=ROOT, check=True, stdout=subprocess.PIPE
        ).stdout
    )
    folders = {(one["name"], one["version"]): Path(one["manifest_path"]).parent for one in metadata["packages"]}
    texts: dict[str, list[str]] = {}
    unnamed: list[str] = []
    for package in json.loads(json.dumps(bill["packages"])):
        name, version = package["name"], package["versionInfo"]
        folder = folders.get((name, version))
        if folder is None or folder.is_relative_to(ROOT):
            continue
        files = sorted(file for file in folder.iterdir() if file.is_file() and LICENCE_FILES.match(file.name))
        if not files:
            unnamed.append(f"{name} {version}: {package['licenseDeclared']}")
        for file in files:
            text = file.read_text(encoding="utf-8", errors="replace").strip()
            texts.setdefault(text, []).append(f"{name} {version}")
    parts = [f"{', '.join(packages)}\n\n{text}\n" for text, packages in texts.items()]
    parts.append((ROOT / "ui/dist/licenses.txt").read_text(encoding="utf-8"))
    if unnamed:
        parts.append("These packages come without a text and declare:\n\n" + "\n".join(unnamed) + "\n")
    return f"\n{'-' * 80}\n\n".join(parts)


def write_tarball(path: Path, files: Iterable[tuple[str, bytes, int]], level: int) -> None:
    """Writes names, contents and modes without owners or timestamps, so that the same files give the same bytes."""
    with gzip.GzipFile(path, "wb", level, mtime=0) as compressed, tarfile.open(fileobj=compressed, mode="w") as archive:
        for name, content, mode in files:
            header = tarfile.TarInfo(name)
            header.size, header.mode = len(content), mode
            archive.addfile(header, io.BytesIO(content))


def chart_files(directory: str, name: str, release: Release) -> list[tuple[str, bytes, int]]:
    """A chart's files, with symbolic links followed, and with the commit as an annotation of the chart."""
    chart = ROOT / "deploy" / directory
    paths = sorted(Path(folder, file) for folder, _, files in os.walk(chart, followlinks=True) for file in files)
    files = {path.relative_to(chart).as_posix(): path.read_bytes() for path in paths}
    if f"\nversion: {release.version}\nappVersion: {release.version}\n".encode() not in files["Chart.yaml"]:
        sys.exit(f"the program is version {release.version}: update deploy/{directory}/Chart.yaml")
    files["Chart.yaml"] += f'annotations:\n  org.opencontainers.image.revision: "{release.commit}"\n'.encode()
    return [(f"{name}/{path}", content, 0o644) for path, content in files.items()]


def sdk_files(release: Release) -> list[tuple[str, bytes, int]]:
    """The SDK's files, with the commit in `fluvial.__commit__`."""
    paths = sorted(path for path in (SDK / "src").rglob("*") if path.suffix in (".py", ".typed"))
    files = {path.relative_to(SDK / "src").as_posix(): path.read_bytes() for path in paths}
    files["fluvial/_version.py"] = files["fluvial/_version.py"].replace(b'"unknown"', f'"{release.commit}"'.encode())
    return [(path, content, 0o644) for path, content in files.items()]


def sdk_metadata(version: str) -> tuple[str, str]:
    """The wheel's METADATA and entry points, from the SDK's pyproject.toml."""
    if (own := runpy.run_path(str(SDK / "src/fluvial/_version.py"))["__version__"]) != version:
        sys.exit(f"the program is version {version} and the SDK {own}: update sdk/python/src/fluvial/_version.py")
    project = tomllib.loads((SDK / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    fields = [
        "Metadata-Version: 2.4",
        f"Name: {project['name']}",
        f"Version: {version}",
        f"Summary: {project['description']}",
        f"License-Expression: {project['license']}",
        f"Requires-Python: {project['requires-python']}",
        "Description-Content-Type: text/markdown",
        *(f"Requires-Dist: {requirement}" for requirement in project["dependencies"]),
    ]
    for extra, requirements in project["optional-dependencies"].items():
        fields += [f"Provides-Extra: {extra}", *(f'Requires-Dist: {one}; extra == "{extra}"' for one in requirements)]
    entry_points = ""
    for group, entries in project["entry-points"].items():
        entry_points += f"[{group}]\n" + "".join(f"{name} = {target}\n" for name, target in entries.items())
    return "\n".join(fields) + "\n\n", entry_points


def wheel(
    path: Path, release: Release, tag: str, program: bytes, documents: Iterable[tuple[str, bytes]], level: int
) -> None:
    """A wheel of the SDK that also puts the program on its environment's PATH (PyPA's binary distribution format)."""
    version = release.version
    info = f"fluvial-{version}.dist-info"
    metadata, entry_points = sdk_metadata(version)
    about = f"Wheel-Version: 1.0\nGenerator: fluvial\nRoot-Is-Purelib: false\nTag: {tag}\n"
    files = [
        *sdk_files(release),
        (f"fluvial-{version}.data/scripts/fluvial", program, 0o755),
        *((f"{info}/licenses/{name}", content, 0o644) for name, content in documents),
        (f"{info}/METADATA", metadata.encode() + (ROOT / "README.md").read_bytes(), 0o644),
        (f"{info}/entry_points.txt", entry_points.encode(), 0o644),
        (f"{info}/WHEEL", about.encode(), 0o644),
    ]
    record = ""
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:

        def add(name: str, content: bytes, mode: int) -> None:
            entry = zipfile.ZipInfo(name)
            entry.external_attr, entry.compress_type = (0o100000 | mode) << 16, zipfile.ZIP_DEFLATED
            archive.writestr(entry, content, compresslevel=level)

        for name, content, mode in files:
            add(name, content, mode)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            record += f"{name},sha256={digest},{len(content)}\n"
        add(f"{info}/RECORD", f"{record}{info}/RECORD,,\n".encode(), 0o644)


def main() -> None:
    """Packs everything and prints what was made."""
    arguments = argparse.ArgumentParser(description="Packs the program as users install it.")
    arguments.add_argument("--program", type=Path, help="pack this binary instead of building one")
    arguments.add_argument("--out", type=Path, default=ROOT / "target/release-files", help="the output folder")
    arguments.add_argument("--compression", type=int, choices=range(10), default=6, help="the deflate level")
    given = arguments.parse_args()
    file: Path = (given.program or build()).resolve()
    out: Path = given.out
    out.mkdir(parents=True, exist_ok=True)

    release = release_of(file)
    version = release.version
    machine = platform.machine()
    program = file.read_bytes()
    name = f"fluvial-{version}-linux-{machine}"
    major, minor = oldest_glibc(program)
    tag = f"py3-none-manylinux_{major}_{minor}_{machine}"
    image, tarball = out / f"{name}-image.tar", out / f"{name}.tar.gz"
    wheel_file = out / f"fluvial-{version}-{tag}.whl"
    charts = {out / f"{chart}-chart-{version}.tgz": (directory, chart) for directory, chart in CHARTS.items()}
    made = [image, tarball, wheel_file, *charts]
    for path in made:
        path.unlink(missing_ok=True)

    subprocess.run([file, "member", "image", image, "--image", f"fluvial:{version}"], check=True, stdout=sys.stderr)
    bill = bill_of(image)
    documents = [
        ("LICENSE", (ROOT / "LICENSE").read_bytes()),
        ("THIRD-PARTY-LICENSES.txt", licences(bill).encode()),
        (BILL, json.dumps(bill, indent=1).encode()),
    ]
    texts = [*documents, ("README.md", (ROOT / "README.md").read_bytes())]
    texts += [(f"systemd/{unit.name}", unit.read_bytes()) for unit in sorted((ROOT / "deploy/systemd").iterdir())]
    packed = [(f"{name}/fluvial", program, 0o755), *((f"{name}/{text}", content, 0o644) for text, content in texts)]
    write_tarball(tarball, packed, given.compression)
    wheel(wheel_file, release, tag, program, documents, given.compression)
    for path, (directory, chart) in charts.items():
        write_tarball(path, chart_files(directory, chart, release), given.compression)

    sums = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in made]
    (out / "SHA256SUMS").write_text("".join(sums), encoding="utf-8")
    for path in made:
        print(f"{path}  {path.stat().st_size / 1e6:.1f} MB")


if __name__ == "__main__":
    main()
