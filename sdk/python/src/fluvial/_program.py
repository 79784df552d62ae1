"""Runs the `fluvial` CLI, for the commands whose logic is on the client's side and should exist only once.

Secrets reach the CLI in its environment or in a private file, never as arguments.
"""

import importlib.util
import json
import math
import os
import re
import shutil
import subprocess
import sysconfig
import tempfile
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ._config import Config
from ._specs import Backend, BackendOptions
from ._util import Json, callers_level
from .errors import CommandFailed, ConfigError, FluvialWarning


def search_path() -> str:
    """PATH, preceded by pip's script directories, because a notebook kernel's environment is often not activated."""
    schemes = (sysconfig.get_default_scheme(), sysconfig.get_preferred_scheme("user"))
    vineyard = importlib.util.find_spec("vineyard")
    servers = [f"{package}/bdist" for package in vineyard.submodule_search_locations or []] if vineyard else []
    return os.pathsep.join([*servers, *(sysconfig.get_path("scripts", one) for one in schemes), *os.get_exec_path()])


def find_program() -> str:
    """The path of the CLI: `$FLUVIAL_BIN`, else the binary from the wheel, else the one on PATH."""
    wanted = os.environ.get("FLUVIAL_BIN") or "fluvial"
    if program := shutil.which(wanted, path=search_path()):
        return program
    raise ConfigError(f"the program {wanted!r} was not found: install a release's wheel, or set FLUVIAL_BIN")


@dataclass(frozen=True)
class Secret:
    """A secret for a CLI flag. It is passed in the environment, and the flag gets `prefix` and `env:NAME`."""

    value: str = field(repr=False)
    prefix: str = ""


def option_flags(options: BackendOptions | None) -> Json:
    backend = Backend("", options)
    return {
        "option": [f"{key}={value}" for key, value in backend.plain.items()],
        "secret_option": [Secret(value, f"{key}=") for key, value in backend.credentials.items()],
    }


def run(config: Config, command: str, names: Sequence[str], flags: Mapping[str, Any], check: bool) -> str:
    """Runs a CLI command and returns its output. Without `check`, a failure is raised only if there is no output."""
    words, env = [find_program(), *command.split()], os.environ | {"NO_COLOR": "1"}
    for name, given in flags.items():
        for value in given if isinstance(given, list) else [given]:
            if isinstance(value, Secret):
                env[variable := f"FLUVIAL_SECRET_{len(words)}"] = value.value
                value = f"{value.prefix}env:{variable}"
            elif name == "timeout":
                value = math.ceil(min(max(value, 1), 10**9))
            if value is not None and value is not False:
                words.append(f"--{name.replace('_', '-')}{'' if value is True else f'={value}'}")
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(json.dumps(config.as_kubeconfig()).encode())
        env["FLUVIAL_KUBECONFIG"] = file.name
        done = subprocess.run(
            [*words, "--", *names], env=env, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8"
        )
    for warning in re.findall(r"(?im)^warning: (.*)", done.stderr):
        warnings.warn(warning, FluvialWarning, stacklevel=callers_level())
    if done.returncode == 0 or (done.stdout and not check):
        return done.stdout
    message = re.sub(r"(?im)^error: |^(warning: |waiting\b).*\n", "", done.stderr).strip()
    if done.returncode == 2:
        raise ValueError(message.partition("\n\n")[0])
    raise CommandFailed(message or f"`fluvial {command}` ended with the code {done.returncode}")
