"""Tell whether the functions of `math` give scripts the same results on two nodes.

C libraries and processors can differ in the last digit of `math.sin` and other functions. A script that
stores such a number would leave different data on the nodes. So each node computes a fingerprint, and logs a
warning if a peer has another one (`node/status_log.py`).
"""

from hashlib import sha256
from typing import Final

from lupa import lua51

_RESULTS: Final = b"""
local names = {"sin", "cos", "tan", "asin", "acos", "atan", "sinh", "cosh", "tanh", "exp", "log", "log10"}
local texts = {}
for number = 1, 300 do
  local value = number * 0.7310585786300049 % 1
  for _, name in ipairs(names) do texts[#texts + 1] = ("%.17g"):format(math[name](value)) end
  for _, name in ipairs({"sin", "cos", "tan", "log"}) do
    texts[#texts + 1] = ("%.17g"):format(math[name](value * 1e9))
  end
  texts[#texts + 1] = ("%.17g %.17g"):format((1 + value) ^ (number / 7), math.atan2(value, number))
end
return table.concat(texts, " ")
"""


def fingerprint() -> int:
    """Return a number that is the same on nodes whose functions give the same results. It is never 0."""
    runtime = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False)
    return int.from_bytes(sha256(runtime.execute(_RESULTS)).digest()[:7], "big") + 1
