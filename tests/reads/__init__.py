"""The cases and readers of `just bench reads`. docs/benchmarks.md describes the method."""
