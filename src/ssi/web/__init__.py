"""The monitor for browsers: `ssi web`."""
