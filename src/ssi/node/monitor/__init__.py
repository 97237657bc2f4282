"""The part of ssid that serves monitors: `ssi top`, `ssi web` and `ssi events`."""
