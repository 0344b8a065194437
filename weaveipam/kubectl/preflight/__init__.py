"""
`kubectl weaveipam preflight`, which reads a cluster and prints the command that installs weaveipam there.

`reader` gets objects through kubectl, `cluster` derives facts from them, `rules` turns the facts into Helm
values and advice, and `command` prints the result.
"""
