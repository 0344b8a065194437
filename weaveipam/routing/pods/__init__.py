"""Routes the pod network. Start with `host`, which applies the routes that `plan` computes."""
