"""The part that all monitors share, on the host and in a node: picture, actions and tour."""
