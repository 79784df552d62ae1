"""The program behind `./test`: it chooses suites, installs their components, builds, and runs them with nextest."""
