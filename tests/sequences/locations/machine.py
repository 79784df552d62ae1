"""A user's machine: a home directory, folders, and the settings for two servers that have a bucket of the same name."""

import fcntl
import os
import shlex
import shutil
import signal
import socket
import subprocess
import uuid
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from xml.etree import ElementTree

from ..processes import SetupError, environment, within
from ..s3 import ACCESS_KEY, Minio
from ..stores import inside
from ..world import ViolationError
from .model import OPTIONS, Command, File, Files, store

Result = subprocess.CompletedProcess[str]
ACCESS = ("variables", "profile", "config", "options", "profile-flag", "endpoint-flag")
COMMAND_SECONDS = 180


class Machine:
    def __init__(self, program: Path, directory: Path, servers: Sequence[Minio]) -> None:
        self.program = program
        self.directory = directory
        self.servers = dict(zip(("one", "two"), servers, strict=True))
        self.bucket = f"run-{uuid.uuid4().hex[:12]}"
        self._objects: dict[tuple[str, str], File] = {}
        # The proxy is a port that refuses connections, so a command that loses its endpoint reaches no real cloud.
        self._proxy = socket.socket()
        self._proxy.bind(("127.0.0.1", 0))
        (directory / "disk").mkdir()
        for server in servers:
            server.request("PUT", f"/{self.bucket}")
        self.make_home()

    def make_home(self) -> None:
        self.home = self.directory / f"home-{len(list(self.directory.glob('home-*')))}"
        (self.home / ".aws").mkdir(parents=True)
        profiles = {}
        for name, server in self.servers.items():
            for profile, key in ((name, server.secret_key), (f"{name}-wrong", "mistyped")):
                profiles[profile] = (
                    f"endpoint_url = {server.url}\nregion = us-east-1\n"
                    f"aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {key}\n"
                )
                (self.home / f"{profile}.config").write_text(f"[default]\n{profiles[profile]}")
        named = "".join(f"[profile {name}]\n{text}" for name, text in profiles.items())
        (self.home / ".aws/config").write_text(f"[default]\n{profiles['one']}{named}")

    def access(self, command: Command) -> tuple[list[str], dict[str, str]]:
        """The flags and variables with which a command names its servers and keys."""
        suffix = "-wrong" if command.wrong_key else ""
        if not command.servers:
            return [], {}
        if len(command.servers) == 2:
            flag = f"--option=source.profile={store(command.source)}"
            return [flag], {"AWS_PROFILE": store(command.target) + suffix}
        server = self.servers[command.servers[0]]
        profile = command.servers[0] + suffix
        secret = "mistyped" if command.wrong_key else server.secret_key
        keys = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": secret}
        options = [f"endpoint={server.url}", f"access_key_id={ACCESS_KEY}", f"secret_access_key={secret}"]
        ways: dict[str, tuple[list[str], dict[str, str]]] = {
            "variables": ([], keys | {"AWS_ENDPOINT_URL": server.url}),
            "profile": ([], {"AWS_PROFILE": profile}),
            "config": ([], {"AWS_CONFIG_FILE": str(self.home / f"{profile}.config")}),
            "options": ([f"--option={option}" for option in options], {}),
            "profile-flag": ([f"--profile={profile}"], {"AWS_PROFILE": "two-wrong"}),
            "endpoint-flag": ([f"--endpoint-url={server.url}"], keys),
        }
        return ways[command.access]

    def sync(self, command: Command, *more: str) -> Result:
        flags, variables = self.access(command)
        for name in ("option", "exclude", "include", "no_delete", "take_over", "allow_empty", "max_delete"):
            if (value := getattr(command, name)) and not (name == "max_delete" and command.no_delete):
                flags.append(f"--{name.replace('_', '-')}{'' if value is True else f'={value}'}")
        if command.follow:
            flags += ["--follow", "--interval=1s"]
        source, target = map(self._location, command.pair)
        return self.run("sync", source, "--to", target, "--output=json", *flags, *more, **variables)

    def _location(self, place: str) -> str:
        return f"./{place}" if store(place) == "disk" else f"s3:/{self._object(place)}"

    def _object(self, place: str) -> str:
        return f"/{self.bucket}/{place.partition('/')[2]}"

    def run(self, *words: str, **variables: str) -> Result:
        proxy = f"http://127.0.0.1:{self._proxy.getsockname()[1]}"
        env = environment(self.home, HTTPS_PROXY=proxy, TMPDIR=str(self.home), FLUVIAL_UNTIL_REBOOT="true", **variables)
        line = shlex.join([*(f"{name}={value}" for name, value in variables.items()), "fluvial", *words])
        try:
            result = subprocess.run(
                [self.program, *words],
                env=env,
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=COMMAND_SECONDS,
            )
        except subprocess.TimeoutExpired as late:
            raise ViolationError("a command ends", f"{line}: {late.stderr!r}") from None
        with (self.directory / "commands.log").open("a") as log:
            log.write(f"$ {line}\n{' '.join(result.stdout.split())}\n{result.stderr}exit {result.returncode}\n")
        return result

    def fleet(self) -> int | None:
        """The process of this home's fleet, if it runs."""
        with suppress(FileNotFoundError), (self.home / ".local/share/fluvial/up.pid").open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return int(file.read())
        return None

    def kill_fleet(self) -> None:
        if process := self.fleet():
            os.kill(process, signal.SIGKILL)
            if not within(60, lambda: not self.fleet()):
                raise SetupError(f"process {process} has survived SIGKILL")

    def close(self) -> None:
        self._proxy.close()
        with suppress(SetupError):
            self.kill_fleet()

    def read(self) -> Files:
        """Every file of every store, including Fluvial's own."""
        files = {}
        for parent, _, names in os.walk(self.directory / "disk"):
            for path in (Path(parent, name) for name in names):
                with suppress(FileNotFoundError), path.open("rb") as file:
                    status = os.fstat(file.fileno())
                    stamp = f"{status.st_ino} {status.st_mtime_ns}"
                    files[str(path.relative_to(self.directory))] = File(file.read(), stamp)
        for name, server in self.servers.items():
            listing = ElementTree.fromstring(server.request("GET", f"/{self.bucket}", "list-type=2") or b"")
            if listing.findtext("{*}IsTruncated") == "true":
                raise SetupError(f"bucket {self.bucket} has more than one page of objects")
            for entry in listing.findall("{*}Contents"):
                place = f"{name}/{entry.findtext('{*}Key')}"
                if not place.endswith("/") and (found := self._get(place, entry.findtext("{*}LastModified", ""))):
                    files[place] = found
        return files

    def _get(self, place: str, stamp: str) -> File | None:
        if (place, stamp) not in self._objects:
            status, body, headers = self.servers[store(place)].send("GET", self._object(place))
            if status == 404:
                return None
            if status != 200:
                raise SetupError(f"MinIO answered GET {place} with {status}: {body!r}")
            found = {f"{name.lower().removeprefix('x-amz-').replace('-', '_')}={value}" for name, value in headers}
            self._objects[place, stamp] = File(body, stamp, frozenset(OPTIONS) & found)
        return self._objects[place, stamp]

    def write(self, path: str, body: bytes) -> None:
        if store(path) == "disk":
            (self.directory / path).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / "new").write_bytes(body)
            (self.directory / "new").replace(self.directory / path)
        else:
            self.servers[store(path)].request("PUT", self._object(path), body=body)

    def remove(self, place: str) -> None:
        """Removes a file or a tree."""
        if store(place) != "disk":
            for path in self.read():
                if inside(path, place):
                    self.servers[store(path)].request("DELETE", self._object(path))
        elif (self.directory / place).is_dir():
            shutil.rmtree(self.directory / place)
        else:
            (self.directory / place).unlink()
