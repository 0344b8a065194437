"""
The benchmarks behind `make bench`, which compare weaveipam with its alternatives on one machine.

Each benchmark is a function that takes a `Bench` and returns tables of results. It is usually the `measure`
function of a module. Start with `registry`, which lists the benchmarks in running order, and `results`, which
explains the tables.
"""
