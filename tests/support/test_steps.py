"""The fixture `steps` counts only the calls of the work that it is given."""

import gc
from collections.abc import Callable


def test_a_collection_of_garbage_is_not_counted(steps: Callable[[Callable[[], object]], int]) -> None:
    """Work that creates many objects costs no more while the collector has a callback, as hypothesis adds."""
    count = 10 * gc.get_threshold()[0]
    gc.callbacks.append(lambda _phase, _details: None)
    try:
        few = steps(lambda: [[] for _ in range(1)])
        many = steps(lambda: [[] for _ in range(count)])
    finally:
        gc.callbacks.pop()

    assert few == many
