"""Finds objects in reference cycles. A quiet node or proxy keeps those for hours (`GC_THRESHOLDS`)."""

import gc
from contextlib import contextmanager


@contextmanager
def no_cycles_with(kind):
    """Fail if the block leaves an object of this class that only the garbage collector can free."""
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield
        gc.collect()
        assert not [each for each in gc.garbage if isinstance(each, kind)]
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
