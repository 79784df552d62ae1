"""Seeded sequences of commands against real hubs and agents, with an oracle that looks for lost data.

The package shares no code with Fluvial: it runs the program and reads folders and buckets itself (docs/testing.md).
"""
