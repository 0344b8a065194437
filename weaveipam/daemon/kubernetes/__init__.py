"""The part of a daemon that follows the API server: its peers, its Node, its pods, and Services."""
