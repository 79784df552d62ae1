"""Every command and flag of the program has its counterpart in Python, or a reason to have none."""

import inspect
import re

import pytest
from support import cli

import fluvial
from fluvial import Client, Cluster, CopyRule, Cron, Dataset, Flow, Mount, Placement, Repository, Resource, Run, Storage

WITHOUT = {
    "runs or installs a server on this machine; LocalFleet is for trials": "up, down, demo, ui, member, multicluster, "
    "hub init, hub join, hub run, hub pod, node join, node run, node sidecar, node download, node claims, node shows, "
    "serve-mount, run-process",
    "is for when no hub answers": "hub kubeconfig, hub snapshot restore, hub snapshot inspect, hub snapshot settle",
    "is for a shell": "completion, complete-names, kubectl, kubeconfig",
    "is one step of an upgrade": "storage move-keys",
}
# The client or the object has these, and Python returns values.
COMMON = {"help", "kubeconfig", "namespace", "all-namespaces", "output", "quiet", "verbose"}
REBOOT = {"until-reboot": "only the command installs a systemd unit for a local fleet"}
STEP = [Flow.run, Run.wait, Cron, REBOOT]
FS = fluvial.FluvialFileSystem
KEEP = {f"keep-{period}": "keep" for period in ("last", "hourly", "daily", "weekly", "monthly", "yearly")}
ACCESS = dict.fromkeys(("profile", "endpoint-url", "no-sign-request"), "options")
PATTERN_FILES = dict.fromkeys(("include-from", "exclude-from"), "a program reads the file, and passes its lines")
TOTAL = {
    "total": "a program adds up the entries; a whole dataset has `files` and `size`",
    "human-readable": "a program formats sizes itself",
}
URI_FILE = dict.fromkeys((*ACCESS, "option", "secret-option"), "a program opens a URI with its store's library")
PINNED = [Dataset.at, {"root": "version"}]

# A flag matches a parameter or a method of its name, also in the plural and without `no-`. A dict has the other names;
# a text with spaces there says why there is none.
COUNTERPARTS = {
    "dataset create": [Client.create_dataset, {"mount": "source", "access-mode": "writable"}],
    "dataset annotate": [
        Dataset.describe,
        Dataset.set_owner,
        Dataset.set_model,
        Dataset.set_table_names,
        Dataset.set_price,
        Dataset.set_read_contents,
    ],
    "dataset set-source": [Dataset.set_source, {"mount": "source"}],
    **{name: [Client.ls, FS.ls, *PINNED, ACCESS, TOTAL, {"long": "detail"}] for name in ("ls", "dataset ls")},
    "dataset cat": [Dataset.read_bytes, *PINNED, URI_FILE],
    "dataset cp": [FS.get, FS.put, *PINNED, dict.fromkeys(("force", "skip-existing"), "fsspec overwrites")],
    "dataset diff": [Dataset.diff, {"exit-code": "an empty list is false"}],
    "dataset tag": [Dataset.tag, {"timeout": "it warns while a sync is running"}],
    "dataset versions": [Dataset.versions, Dataset.erase],
    "dataset rollback": [Dataset.rollback, Dataset.release],
    "dataset s3": [Dataset.s3, {"format": "S3Access has the values"}],
    "dataset share": [Dataset.share, {"with": "users", "with-group": "groups"}],
    "dataset unshare": [Dataset.unshare, {"with": "users", "with-group": "groups"}],
    **{
        f"dataset {name}": [getattr(Dataset, name)]
        for name in ("untag", "lineage", "rescan", "report", "free", "rename")
    },
    "storage create": [Client.create_storage, {"uri": "location"}],
    "storage check": [Storage.diagnose],
    "storage set": [Storage.set],
    "storage drain": [Storage.drain, {"undo": "drained"}],
    "storage adopt": [Storage.adopt],
    "migrate": [Dataset.migrate, *STEP],
    "backup": [Client.backup, Dataset.backup, *STEP, ACCESS, PATTERN_FILES],
    "verify": [Dataset.verify, Client.compare, Client.verify_old_source, *STEP, ACCESS, PATTERN_FILES],
    "sync": [
        Client.sync,
        Dataset.sync,
        *STEP,
        PATTERN_FILES,
        {"no-delete": "no_delete", "no-sign-request": "no_sign_request"},
    ],
    "dataset remove-copy": [Dataset.remove_copy, {"from": "storage"}],
    "cutover": [
        Dataset.cutover,
        Client.cutover,
        Client.cutover_lost,
        *STEP,
        ACCESS,
        PATTERN_FILES,
        {"yes": "nothing is asked"},
    ],
    "restore": [
        Client.restore,
        Dataset.restore,
        ACCESS,
        *STEP,
        {"from": "from_dataset"},
        {"at": "no method takes a local path: Dataset.at gives a version, whose files FS.get fetches"},
        {"force": "fsspec overwrites"},
    ],
    "load": [Dataset.preload, *STEP, {"tier": "page_cache", "metadata": "rescan"}],
    "process": [Dataset.process, fluvial.StepOptions, *STEP, *PINNED, {"script": "work", "time-limit": "timeout"}],
    "protect": [
        Client.protect,
        fluvial.RuleOptions,
        CopyRule.wait,
        REBOOT,
        {"allow-left-out": "it only changes the command's exit status"},
        {"selector": "datasets", "to": "storages"},
        dict.fromkeys(("option", "secret-option"), "create_dataset and create_storage take them"),
        dict.fromkeys(("profile", "endpoint-url", "no-sign-request"), "they are options of datasets and storages"),
        dict.fromkeys(("include", "exclude", "follow-links"), "create_dataset takes them"),
        PATTERN_FILES,
    ],
    "placement create": [Client.create_placement, Placement.wait],
    "mount": [
        Dataset.mount,
        {"detach": "a mount lasts unless it is used in `with`", "models": "it is for programs without the SDK"},
    ],
    "unmount": [Mount.delete],
    "schedule explain": [Dataset.rank_clusters, {"cluster-selector": "labels"}],
    "flow run": [Client.apply, *STEP, {"file": "manifests"}],
    "flow retry": [Run.retry, Run.wait],
    "op logs": [Run.logs, Run.follow_logs, {"follow": "follow_logs"}],
    **{f"op {name}": [getattr(Run, name)] for name in ("wait", "report", "pause", "resume", "cancel")},
    "repository create": [Client.create_repository, {"uri": "location"}, KEEP, ACCESS],
    "repository snapshots": [
        Repository.snapshots,
        Client.snapshots,
        ACCESS,
        {"refresh": "it always reads the repository"},
    ],
    "repository check": [
        Repository.check,
        {"wait": "it always waits"},
        dict.fromkeys((*URI_FILE, "password"), "a Repository has its own"),
    ],
    "repository prune": [Repository.prune, {"wait": "it always waits"}],
    "query": [Client.query, Client.tables, {"file": "sql", "schema": "tables", "consistency": "stale"}],
    "search": [Client.search, {"datasets": "only", "files": "only"}],
    "catalog export": [Client.export_catalog],
    "status": [Client.status],
    "doctor": [Client.doctor],
    "audit": [Client.audit],
    "audit head": [Client.audit_head],
    "audit verify": [Client.verify_audit],
    **{
        f"{name} create": [getattr(Client, f"create_{name}")]
        for name in ("token", "user", "namespace", "grant", "hook")
    },
    "token revoke": [Resource.delete],
    "user kubeconfig": [Client.issue_kubeconfig],
    "user revoke": [Client.revoke_user],
    "namespace allow": [Client.allow, {"repository": "repositories"}],
    "cluster approve": [Cluster.approve],
    "cluster drain": [Cluster.drain, {"undo": "drained"}],
    "cluster remove": [Cluster.delete, {"keep-copies": "remove_copies"}],
    "node list": [Cluster.nodes],
    "node remove": [Cluster.remove_node],
    "hub members": [Client.list_hubs],
    "hub pin": [Client.hub_pin],
    "hub keys": [Client.hub_keys],
    "hub rotate": [Client.rotate_key],
    "hub remove": [Client.remove_hub],
    "hub snapshot save": [Client.save_snapshot, {"data-dir": "it is for when no hub answers"}],
    "apply": [Client.apply, {"filename": "manifests"}],
    "watch": [Client.watch, {"selector": "labels"}],
}
# Those that most nouns have too.
VERBS = {
    "get": [Client.list_resources, {"selector": "labels"}],
    "list": [Client.list_resources, {"selector": "labels"}],
    "describe": [Resource.events],
    "edit": [Resource.patch],
    "label": [Resource.label],
    "delete": [
        Resource.delete,
        Resource.plan_delete,
        {"keep-copies": "remove_copies", "dry-run": "plan_delete"},
        {"ignore-not-found": "it always does", "filename": "apply returns the objects to delete"},
    ],
}


def key(command):
    """The completion script does not tell a hyphen from a space."""
    return command.replace("-", " ")


@pytest.fixture(scope="module")
def commands():
    """The long flags of each command that does something."""
    cases = re.findall(r'^ +fluvial__subcmd__(\w+)\)\n +opts="(.*)"', cli("completion", "bash"), re.MULTILINE)
    found = {}
    for name, words in cases:
        flags = set(re.findall(r"--(\S+)", words)) - COMMON
        if "help" not in name and (flags or "help" not in words.split()):
            found[name.replace("__subcmd__", " ")] = flags
    return found


def unmatched(flags, counterparts):
    names, renamed = set(), {}
    for one in counterparts:
        if isinstance(one, dict):
            renamed |= one
        else:
            names |= {one.__name__, *(getattr(one, "__optional_keys__", None) or inspect.signature(one).parameters)}
    wanted = {flag: renamed.get(flag, re.sub("^(no|secret)-|-selector$", "", flag).replace("-", "_")) for flag in flags}
    return sorted(flag for flag, name in wanted.items() if " " not in name and not {name, f"{name}s"} & names)


def test_python_has_every_command_and_flag(commands):
    without = tuple(f"{key(name)} " for names in WITHOUT.values() for name in names.split(", "))
    own, missing = {key(name): counterparts for name, counterparts in COUNTERPARTS.items()}, []
    for command, flags in commands.items():
        if command in own:
            missing += [f"{command} --{flag}" for flag in unmatched(flags, own[command])]
        elif verb := VERBS.get(command.split()[-1]):
            missing += [f"{command} --{flag}" for flag in unmatched(flags - {"kind"}, verb)]
        elif not f"{command} ".startswith(without):
            missing.append(command)
    assert not missing, f"add these to the SDK, or to this file: {missing}"
    assert own.keys() - commands.keys() == set()
    assert [name for name in without if not any(f"{command} ".startswith(name) for command in commands)] == []


def test_a_missing_parameter_is_noticed(commands):
    assert "follow" in unmatched(commands["sync"], COUNTERPARTS["migrate"])


def test_every_option_of_a_rule_reaches_the_hub(dataset):
    cases = {
        "spread_by": ("cloud", {"spreadBy": "cloud"}),
        "storages": ("later", {"storages": {"names": ["later"]}}),
        "replace_after": ("5m", {"replaceAfter": "5m"}),
        "verify_every": ("3d", {"verifyEvery": "3d"}),
        "interval": ("1m", {"interval": "1m"}),
        "keep": (0, {"keep": "0"}),
        "server_side": (True, {"serverSide": True}),
        "through": ("a", {"through": "a"}),
    }
    assert cases.keys() == fluvial.RuleOptions.__optional_keys__
    for option, (value, fields) in cases.items():
        rule = dataset.protect(1, **{option: value})
        assert rule.spec == {"datasets": {"names": [dataset.name]}, "copies": 1, **fields}
        rule.delete()
