"""Seeded sequences of commands against real hubs and agents, with an oracle that looks for lost data.

The package shares no code with Fluvial: it runs the program and reads folders and buckets itself (docs/testing.md).

Each seed gives about 25 steps on two datasets and two Storages, in folders and on two MinIO servers. Places overlap on
purpose, and have second names through links, bind mounts and `localhost`. `oracle` has the rules, which hold after each
step, with these exceptions:

- `--take-over` may overwrite a source or synced copy that the hub does not know.
- `untag`, `delete dataset --remove-copies`, `--take-over` and a sync of another version may remove last bytes.
- Copies that the test has changed, or that overlap, are not judged, nor are tags that no copy keeps.
- After a loss, a kill, a hub restore or an overlap, any command may fail, and only a rule's current version is checked.
- A protected version may go once the dataset has had more than eleven versions.

Seeds from 1,000,000 up also protect, drain, cut over from a lost source and adopt. Those from 2,000,000 up also damage
sources and go back, and those from 3,000,000 up add second mishaps. `cases` has a short sequence for each fault of that
kind that was found.

To add a command, write a subclass of `Step` in `steps`. If it is dangerous only after certain other steps, add that
series as a story in `generate`. Give it a `first_seed` above the seeds in tests/tests/copies/sequences.rs, or it
changes the sequences of those fixed seeds.
"""
