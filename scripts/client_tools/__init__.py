"""The parts of `scripts/client-tools`."""
