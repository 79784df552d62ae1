"""The cases and readers of `just bench reads`. docs/benchmarks.md describes the method; these are its details.

Each measurement starts a new program, and the programs take turns going first. `rows` has each peer's tuning. JuiceFS
keeps its metadata on the local disk. Fluvial does not describe tables, because that would add to the counts. Only the
rows that start from a plain bucket time mounting and listing. Readers drop the data from the page cache between epochs.

Requests are counted by the store, and bytes by the line, with their headers, until it is quiet. So prefetching that
outlasts a reader counts too. A measurement that fails or misses its deadline is left out and named in the `note` of its
JSON line; the run goes on, and fails at its end.
"""
