"""Change compiled Lua functions, so that a script cannot do much work in a single instruction.

Lua counts instructions, and ends a script that executes too many. But some instructions take as long as their
operands are large: `a .. b`, `a < b` for strings, and `...`. So a call of a Lua function is added to these,
which charges for the size. The function comes in as one more upvalue of each function that needs it.

A tail call removes its caller from the stack. Errors then lack the line of the script. In Redis this is no
problem, because its functions are C functions, which never replace their caller. Therefore tail calls of
library functions become plain calls.

With `Compat.charges_lua_operands`, three more functions come in. One tells whether an operand of `..` is a
string or a number, one sees each store of nil, and one takes a fixed price.

With stand-ins (`lua/sandbox/stand_ins.lua`), the function also sees each `t[k]`, and each store.

The format is that of `string.dump` in Lua 5.1 (ldump.c, lopcodes.h). Lua checks the result when it loads it.
"""

from dataclasses import dataclass
from struct import Struct, unpack_from
from typing import Final

from respraft.lua.strings import FREE_DIGITS, count_digits

_HEADER_BYTES: Final = 12
_INT: Final = Struct("=i")
_SIZE: Final = Struct("=Q")
_SIZES: Final = Struct("=4B")
_CONSTANT_BYTES: Final = {0: 0, 1: 1, 3: 8}
"""The sizes of nil, a boolean and a number. A string (4) has its length in front."""
_NIL: Final = 0
_DOUBLE: Final = 3
_STRING: Final = 4
_double: Final = Struct("=d")

_MOVE, _GETUPVAL, _GETGLOBAL, _GETTABLE, _SELF = 0, 4, 5, 6, 11
_LOADK, _LOADBOOL, _LOADNIL, _SETTABLE, _CONCAT, _JMP, _LT, _LE = 1, 2, 3, 9, 21, 22, 24, 25
_CALL, _TAILCALL, _FORLOOP, _FORPREP, _SETLIST, _CLOSURE, _VARARG = 28, 29, 31, 32, 34, 36, 37
_TEST, _RETURN = 26, 30
_NUMBER: Final = -1
_JUMPS: Final = frozenset({_JMP, _FORLOOP, _FORPREP})
_CHARGED: Final = frozenset({_SETTABLE, _CONCAT, _LT, _LE, _VARARG})
_CHARGED_WITH_STAND_INS: Final = _CHARGED | {_GETTABLE}
_LIBRARY: Final = frozenset({_GETGLOBAL, _GETTABLE, _SELF})
"""What puts a library function into a register. Functions of the script itself are mostly local."""
_LOADS: Final = _LIBRARY | {_MOVE, _GETUPVAL, _CLOSURE, _CALL}
_JUMP_ZERO: Final = 131071
_CONSTANT: Final = 256
"""Operands from here on are constants, not registers."""

_CHARGE: Final = _SIZE.pack(7) + b"charge\0"
"""The name of each added upvalue."""

_IS_TEXT, _REMOVES, _PAYS = 1, 2, 3
"""How far these upvalues are behind the function that charges."""

_SHORT_CONSTANT_BYTES: Final = 32
"""A comparison with a string constant is free if the constant takes at most so much room in the chunk."""

_FREE_RESULTS: Final = 2
_RESULT_UNITS: Final = 32
"""`return a, b, c, f()` makes a list of values longer, and recursion can take it far beyond the limit of
`unpack`. So a function with more values in front of such a call pays this for each."""

_REGISTERS_MAX: Final = 250
_UPVALUES_MAX: Final = 255
_ADDED_REGISTERS: Final = 5

_NILS_MAX: Final = 20
"""So many times a function may load many nils at once. A table with nothing else in it is slow to go
through."""


class TooComplex(Exception):
    """A function uses all registers or upvalues, so that nothing can be added. Or it has a string with a very
    long number, which would take long in each instruction."""


@dataclass(slots=True)
class _Function:
    """One function of a chunk. What is not changed stays as bytes."""

    beginning: bytes
    """Source and lines."""
    sizes: list[int]
    """Upvalues, parameters, kind of `...`, registers."""
    code: list[int]
    constants: bytes
    functions: list[_Function]
    lines: list[int]
    variables: bytes
    upvalues: list[bytes]
    """Their names. Lua relies on these when it makes an error."""
    odd: frozenset[int]
    """Constants that are no usual keys of a table."""
    long: frozenset[int]
    """Constants that are long strings."""
    nils: frozenset[int]
    """Constants that are nil."""
    added_upvalues: int = 0
    """It needs none if neither it nor an inner function has anything to charge."""


def limit_instructions(chunk: bytes, *, stand_ins: bool = False, operands: bool = False) -> bytes:
    """Change a compiled script. The first upvalue of its main function is then the function that charges.

    The function is called with one string that was made, or with two values that will be compared. With true
    it returns another function, which is called with all values of `...`. `operands` is the switch
    `charges_lua_operands`.

    Raises:
        TooComplex: a function of the script is too large to be changed.
    """
    main, _ = _parse(chunk, _HEADER_BYTES)
    _change(main, is_main=True, stand_ins=stand_ins, operands=operands)
    if not main.added_upvalues:
        _add_upvalues(main, operands=operands)
    return chunk[:_HEADER_BYTES] + _encode(main)


def strip(chunk: bytes) -> bytes:
    """Remove the lines, so that Lua gives no position of this code in errors, as for C functions."""
    main, _ = _parse(chunk, _HEADER_BYTES)
    _strip(main)
    return chunk[:_HEADER_BYTES] + _encode(main)


def _strip(function: _Function) -> None:
    function.lines = []
    function.variables = bytes(4)
    function.upvalues = []
    for inner in function.functions:
        _strip(inner)


def _change(function: _Function, *, is_main: bool, stand_ins: bool, operands: bool) -> None:
    for inner in function.functions:
        _change(inner, is_main=False, stand_ins=stand_ins, operands=operands)
    code = function.code
    operations = _operations(code)
    if operations.count(_LOADNIL) > _NILS_MAX:
        spans = [(word >> 23) - (word >> 6 & 255) for word in code if word & 63 == _LOADNIL]
        if sum(span > _NILS_MAX for span in spans) > _NILS_MAX:
            raise TooComplex
    if _TAILCALL in operations:
        for place, operation in enumerate(operations):
            if operation == _TAILCALL and (is_main or _calls_library(code, place)):
                code[place] += _CALL - _TAILCALL
    charged = _CHARGED_WITH_STAND_INS if stand_ins else _CHARGED
    price = _price_of_results(code, operations) if operands else 0
    is_needed_inside = any(inner.added_upvalues for inner in function.functions)
    if price or is_needed_inside or not charged.isdisjoint(operations):
        _insert_charges(function, operations, price, stand_ins=stand_ins, operands=operands)


def _price_of_results(code: list[int], operations: list[int]) -> int:
    """Return what each call of a function pays for the values that it returns in front of a list."""
    most = 0
    for place, operation in enumerate(operations):
        if operation == _RETURN and not code[place] >> 23:
            most = max(most, (code[place - 1] >> 6 & 255) - (code[place] >> 6 & 255))
    return most * _RESULT_UNITS if most > _FREE_RESULTS else 0


def _pay(function: _Function, units: int, register: int, upvalue: int) -> list[int]:
    """Add a constant to a function. Return a call that charges so many units."""
    (index,) = _INT.unpack_from(function.constants)
    added = bytes([_DOUBLE]) + _double.pack(units)
    function.constants = _INT.pack(index + 1) + function.constants[_INT.size :] + added
    return _call(upvalue + _PAYS, register, (_CONSTANT + index,), results=0)


def _operations(code: list[int]) -> list[int]:
    """Return the operation of each instruction, and _NUMBER for a number between them."""
    operations = [instruction & 63 for instruction in code]
    if _SETLIST in operations:
        for place, instruction in enumerate(code):
            if operations[place] == _SETLIST and not instruction >> 14 & 511:
                operations[place + 1] = _NUMBER  # It did not fit into the instruction.
    return operations


def _add_upvalues(function: _Function, *, operands: bool) -> None:
    function.added_upvalues = 1 + _PAYS if operands else 1
    function.sizes[0] += function.added_upvalues
    function.upvalues += [_CHARGE] * function.added_upvalues


def _calls_library(code: list[int], place: int) -> bool:
    register = code[place] >> 6 & 255
    for instruction in reversed(code[:place]):
        if instruction >> 6 & 255 == register and instruction & 63 in _LOADS:
            return instruction & 63 in _LIBRARY
    return False


def _insert_charges(
    function: _Function, operations: list[int], price: int, *, stand_ins: bool, operands: bool
) -> None:
    """Insert calls, and correct the jumps over them."""
    upvalue, _, _, register = function.sizes
    if upvalue >= _UPVALUES_MAX or register + _ADDED_REGISTERS > _REGISTERS_MAX:
        raise TooComplex
    _add_upvalues(function, operands=operands)
    function.sizes[3] += _ADDED_REGISTERS
    code, lines = function.code, function.lines
    changed = _pay(function, price, register, upvalue) if price else []
    changed_lines: list[int] = []
    starts: list[int] = []
    upvalues_end = 0
    unknown = _unknown_operands(code, operations) if operands and _CONCAT in operations else {}
    long = function.long if operands else frozenset()
    for place, instruction in enumerate(code):
        starts.append(len(changed))
        before: list[int] = []
        after: list[int] = []
        operation = operations[place]
        if place < upvalues_end:
            pass  # Says where an upvalue comes from. It is not executed.
        elif operation == _CLOSURE:
            inner = function.functions[instruction >> 14]
            upvalues_end = place + 1 + inner.sizes[0] - inner.added_upvalues
        elif stand_ins and operation in (_GETTABLE, _SETTABLE):
            *before, instruction = _use_stand_in(instruction, register, upvalue)  # noqa: PLW2901
        elif operation in _CHARGED:
            before, after = _charge(code, place, register, upvalue, function.odd, long)
        if unknown.get(place):
            before, pieces = _join_in_pieces(instruction, unknown[place], register, upvalue)
            after = pieces + after
        elif operands and operation == _SETTABLE:
            before = _note_removal(code[place], register, upvalue, function.nils) + before
        if upvalues_end and place == upvalues_end - 1:
            upvalues_end = 0
            after = [_encode_abc(_GETUPVAL, 0, upvalue + added) for added in range(inner.added_upvalues)]
        changed += before
        changed.append(instruction)
        changed += after
        changed_lines += [lines[place]] * (len(changed) - len(changed_lines))
    for place, operation in enumerate(operations):
        if operation in _JUMPS:
            _correct_jump(code[place], place, starts, changed)
    function.code, function.lines = changed, changed_lines
    if stand_ins or operands:  # Otherwise the names in errors must stay as they are: scripts can store them.
        function.variables = _move_variables(function.variables, [*starts, len(changed)])


def _move_variables(variables: bytes, starts: list[int]) -> bytes:
    """Correct where the local variables begin and end. Lua takes their names from there."""
    moved = bytearray(variables)
    at = _INT.size
    while at < len(variables):
        at = _behind_string(variables, at)
        for _ in range(2):
            _INT.pack_into(moved, at, starts[_INT.unpack_from(variables, at)[0]])
            at += _INT.size
    return bytes(moved)


def _correct_jump(instruction: int, place: int, starts: list[int], changed: list[int]) -> None:
    aim = place + 1 + (instruction >> 14) - _JUMP_ZERO
    # A jump has no instructions inserted around it.
    distance = starts[aim] - starts[place] - 1
    if abs(distance) > _JUMP_ZERO:
        raise TooComplex
    changed[starts[place]] = instruction & (1 << 14) - 1 | distance + _JUMP_ZERO << 14


def _charge(
    code: list[int], place: int, register: int, upvalue: int, odd: frozenset[int], long: frozenset[int]
) -> tuple[list[int], list[int]]:
    """Return the instructions to insert before and behind one."""
    instruction = code[place]
    operation, a, b, c = _decode_abc(instruction)
    function = _encode_abc(_GETUPVAL, register, upvalue)
    if operation == _CONCAT:
        # The result is charged for: one string is not larger than the memory limit.
        return [], _call(upvalue, register, (a,), results=0)
    if operation == _VARARG:
        if b:
            return [], []  # A fixed number of values.
        marker = _encode_abc(_LOADBOOL, register + 1, 1)
        find = _encode_abc(_CALL, register, 2, 2)
        return [
            function,
            marker,
            find,
            _encode_abc(_VARARG, register + 1, 0),
            _encode_abc(_CALL, register, 0, 1),
        ], []
    if operation == _SETTABLE:
        if b >= _CONSTANT and b - _CONSTANT not in odd:
            return [], []
        return _call_with(function, register, (a, b, c), results=0), []
    if any(operand >= _CONSTANT and operand - _CONSTANT not in long for operand in (b, c)):
        return [], []  # A comparison ends with the shorter string.
    return _call(upvalue, register, (b, c), results=0), []


def _unknown_operands(code: list[int], operations: list[int]) -> dict[int, list[int]]:
    """Return, for the place of each `..`, the operands in front of the last two that may be no constants."""
    aims = {
        place + 1 + (code[place] >> 14) - _JUMP_ZERO
        for place, operation in enumerate(operations)
        if operation in _JUMPS
    }
    constants: set[int] = set()  # Registers. Lua computes each operand right into its own.
    unknown = {}
    for place, operation in enumerate(operations):
        _, a, b, c = _decode_abc(code[place])
        if operation == _CONCAT:
            unknown[place] = [operand for operand in range(b, c - 1) if operand not in constants]
        if operation == _LOADK and place + 1 not in aims:
            constants.add(a)
        elif operation == _LOADNIL:
            constants.clear()
        else:
            constants.discard(a)
    return unknown


def _join_in_pieces(
    instruction: int, unknown: list[int], register: int, upvalue: int
) -> tuple[list[int], list[int]]:
    """Return what to insert before and behind a `..`, so that each string that it makes is charged for.

    Lua joins from the right, up to an operand that is neither a string nor a number. It gives that string to
    `__concat`, or drops it with an error (`luaV_concat` in lvm.c). So if there is such an operand, the pieces
    are joined by one instruction each, in the same order.
    """
    _, result, first, last = _decode_abc(instruction)
    pieces: list[int] = []
    for operand in reversed(unknown):
        pieces.append(_encode_abc(_CONCAT, operand + 1, operand + 1, last))
        pieces += _call(upvalue, register, (operand + 1,), results=0)
        last = operand + 1
    pieces.append(_encode_abc(_CONCAT, result, first, last))
    tests: list[int] = []
    for operand in unknown:
        to_pieces = [_encode_abc(_TEST, register, 0, 0), _jump(len(tests) + 2)]
        tests = [*_call(upvalue + _IS_TEXT, register, (operand,), results=1), *to_pieces, *tests]
    return tests, [_jump(len(pieces)), *pieces]


def _note_removal(instruction: int, register: int, upvalue: int, nils: frozenset[int]) -> list[int]:
    """Return what to insert before a store: a call with the table and the value, if that may be nil."""
    _, table, _, value = _decode_abc(instruction)
    if value >= _CONSTANT and value - _CONSTANT not in nils:
        return []
    call = _call(upvalue + _REMOVES, register, (table, value), results=0)
    return call if value >= _CONSTANT else [_encode_abc(_TEST, value, 0, 1), _jump(len(call)), *call]


def _use_stand_in(instruction: int, register: int, upvalue: int) -> list[int]:
    """Return what replaces an instruction that reads or writes a table. The last one does the access."""
    operation, a, b, c = _decode_abc(instruction)
    function = _encode_abc(_GETUPVAL, register, upvalue)
    if operation == _SETTABLE:
        skip_if_done = [_encode_abc(_TEST, register, 0, 1), _jump(1)]
        return [*_call_with(function, register, (a, b, c), results=1), *skip_if_done, instruction]
    if c >= _CONSTANT:
        return [instruction]
    return [*_call_with(function, register, (b, c), results=1), _encode_abc(_GETTABLE, a, b, register)]


def _call_with(function: int, register: int, operands: tuple[int, ...], *, results: int) -> list[int]:
    """Return a call with some operands, and true behind them."""
    loads = [_load(register + place, operand) for place, operand in enumerate(operands, 1)]
    marker = _encode_abc(_LOADBOOL, register + len(operands) + 1, 1)
    return [function, *loads, marker, _encode_abc(_CALL, register, len(operands) + 2, results + 1)]


def _call(upvalue: int, register: int, operands: tuple[int, ...], *, results: int) -> list[int]:
    """Return a call of an upvalue with some operands."""
    loads = [_load(register + place, operand) for place, operand in enumerate(operands, 1)]
    function = _encode_abc(_GETUPVAL, register, upvalue)
    return [function, *loads, _encode_abc(_CALL, register, len(operands) + 1, results + 1)]


def _jump(over: int) -> int:
    return _JMP | _JUMP_ZERO + over << 14


def _load(register: int, operand: int) -> int:
    if operand < _CONSTANT:
        return _encode_abc(_MOVE, register, operand)
    return _LOADK | register << 6 | operand - _CONSTANT << 14


def _decode_abc(instruction: int) -> tuple[int, int, int, int]:
    return instruction & 63, instruction >> 6 & 255, instruction >> 23, instruction >> 14 & 511


def _encode_abc(operation: int, a: int, b: int, c: int = 0) -> int:
    return operation | a << 6 | c << 14 | b << 23


def _parse(chunk: bytes, start: int) -> tuple[_Function, int]:
    """Return a function, and the position behind it."""
    at = _behind_string(chunk, start) + 8
    beginning = chunk[start:at]
    sizes = list(_SIZES.unpack_from(chunk, at))
    code, at = _parse_numbers(chunk, at + 4)
    first_constant = at
    odd, long, nils = [], [], []
    (count,) = _INT.unpack_from(chunk, at)
    at += 4
    for index in range(count):
        kind = chunk[at]
        end = _behind_string(chunk, at + 1) if kind == _STRING else at + 1 + _CONSTANT_BYTES[kind]
        if end - at > FREE_DIGITS and count_digits(chunk[at + 9 : end - 1]) > FREE_DIGITS:
            raise TooComplex
        if kind == _DOUBLE and not _is_usual(_double.unpack_from(chunk, at + 1)[0]):
            odd.append(index)
        elif kind == _NIL:
            nils.append(index)
        elif end - at > _SHORT_CONSTANT_BYTES:
            long.append(index)
        at = end
    constants = chunk[first_constant:at]
    (count,) = _INT.unpack_from(chunk, at)
    at += 4
    functions = []
    for _ in range(count):
        inner, at = _parse(chunk, at)
        functions.append(inner)
    lines, at = _parse_numbers(chunk, at)
    first_variable = at
    (count,) = _INT.unpack_from(chunk, at)
    at += 4
    for _ in range(count):
        at = _behind_string(chunk, at) + 8  # Where the variable begins and ends.
    variables = chunk[first_variable:at]
    (count,) = _INT.unpack_from(chunk, at)
    at += 4
    upvalues = []
    for _ in range(count):
        end = _behind_string(chunk, at)
        upvalues.append(chunk[at:end])
        at = end
    kinds = frozenset(odd), frozenset(long), frozenset(nils)
    return _Function(beginning, sizes, code, constants, functions, lines, variables, upvalues, *kinds), at


def _is_usual(key: float) -> bool:
    return abs(key) < 1 << 20 and key == int(key)


def _behind_string(chunk: bytes, at: int) -> int:
    return at + 8 + int(_SIZE.unpack_from(chunk, at)[0])


def _parse_numbers(chunk: bytes, at: int) -> tuple[list[int], int]:
    (count,) = _INT.unpack_from(chunk, at)
    return list(unpack_from(f"={count}I", chunk, at + 4)), at + 4 + 4 * count


def _encode(function: _Function) -> bytes:
    return b"".join(
        (
            function.beginning,
            bytes(function.sizes),
            _encode_numbers(function.code),
            function.constants,
            _INT.pack(len(function.functions)),
            *map(_encode, function.functions),
            _encode_numbers(function.lines),
            function.variables,
            _INT.pack(len(function.upvalues)),
            *function.upvalues,
        )
    )


def _encode_numbers(numbers: list[int]) -> bytes:
    return Struct(f"=i{len(numbers)}I").pack(len(numbers), *numbers)
