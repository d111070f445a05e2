"""How much the commands of a log entry may do together, and the reads of a turn."""

from typing import Final

WRITE_WORK_MAX: Final = 100_000
"""Elements that one writing command may touch: about 0.2 s on the event loop of every node. Heartbeats wait
for it."""

READ_WORK_MAX: Final = 250_000
"""Elements that one reading command may touch: about 0.4 s on the event loop of one node."""

COMMAND_BYTES_MAX: Final = 256 << 20
"""Bytes of values that one command may look at. MGET of a thousand large values is refused. The same limit
holds for the rows that it keeps in memory, for those that it writes, and for its reply."""

TRANSACTION_WORK_MAX: Final = 300_000
"""Elements that all commands of a transaction may touch. Client libraries send whole pipelines as
transactions, so 100,000 HSET must fit: 0.4 s on every node. The slowest transactions take 1.2 s."""

ENTRY_BYTES_MAX: Final = 256 << 20
"""An entry ends when its commands have built so many bytes of records, or looked at so many. A SETRANGE of
thirty bytes can build a value of 64 MiB, and an APPEND looks at one. Thousands of them in an entry would stop
every node for minutes, and again at each restart."""

ENTRY_WORK_MAX: Final = WRITE_WORK_MAX
"""An entry ends when its commands have touched so many elements: about 0.2 s on every node."""

ENTRY_READ_BYTES_MAX: Final = 64 << 20
"""Bytes of records that the reads of one entry may look at: 0.2 s on one node. They cannot run later, because
they must not see the writes behind them."""

ENTRY_READ_WORK_MAX: Final = 20 * WRITE_WORK_MAX
"""What the scripts among these reads may compute, in elements: 4 s on one node at worst. A batch of 4,096
scripts may spend 5,000 instructions on each."""

READ_BYTES_MAX: Final = 4 << 20
"""Bytes of records that the reads of one call look at; one more command still runs. Replies are copied twice
on their way to a client: 10 ms."""

READ_COMMAND_BYTES: Final = 512
"""Each read counts for this many bytes more than it returns. So a call runs at most 8,000 reads: about 20
ms."""

READ_ELEMENT_BYTES: Final = 256
"""Each element that a read looks at counts for this many bytes. This bounds KEYS in each turn, too."""
