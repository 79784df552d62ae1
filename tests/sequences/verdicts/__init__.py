"""Sequences in which boto3 and rsync judge what Fluvial says about a source and its copy.

`places` reads and writes folders and buckets, and `plain_s3` is a store that takes every key. `entries` fills and
changes them. `judges` finds their differences, and `limits` lists those that the manual allows. `pair` runs the
commands, `oracle` compares their results with the differences, `steps` has the steps, and `generate` draws them.
"""
