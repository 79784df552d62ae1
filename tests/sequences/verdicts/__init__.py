"""Sequences in which boto3 and rsync judge what Fluvial says about a source and its copy.

`places` reads and writes folders and buckets, and `plain_s3` is a store that takes every key. `entries` fills and
changes them. `judges` finds their differences, and `limits` lists those that the manual allows. `pair` runs the
commands, `oracle` compares their results with the differences, `steps` has the steps, and `generate` draws them.

After a pass, every difference must have a row in the report, and only what the target cannot hold may be missing.
Whatever was replaced or removed must come back from a restore point. A verification must fail if and only if a file
differs. With FLUVIAL_EARLIER_BIN, an earlier release makes the copy, and no equal file may be written again.

Deliberately absent: sources that are copied while they are listed, object locks, owners, relays and claims.
"""
