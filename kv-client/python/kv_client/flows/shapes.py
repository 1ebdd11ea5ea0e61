"""Gives decoded data the types that the program declares for it.

A dataclass is stored as a plain map of its fields, like a struct of Rust or an object of JSON. The class to build
always comes from the program: from `returns=` or from an annotation, and never from the data.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import inspect
import types
from collections import abc
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Callable, Literal, Union, get_args, get_origin, get_type_hints

from .tags import to_datetime, to_decimal

Shape = Any
"""A type as in an annotation. `Any` leaves the data as it is."""

UNIONS = (Union, getattr(types, "UnionType", Union))  # `A | B` since Python 3.10
FROM_TEXT: dict[Shape, Callable[[str], Any]] = {Decimal: to_decimal, datetime: to_datetime, date: date.fromisoformat}
PLAIN = (type(None), bool, int, float, str, bytes, *FROM_TEXT)
EMPTY_FACTORIES = (list, dict, set, frozenset, tuple)
TELL_APART = "tell them apart by a field of the type Literal"


# --- annotations -----------------------------------------------------------------------------------------------------


def of_result(function: Callable[..., Any]) -> Shape:
    """Returns the shape that a function declares for its result."""
    while isinstance(function, functools.partial):
        function = function.func
    shape = _declared(function, "return")
    kind: Shape = get_origin(shape)
    return get_args(shape)[-1] if kind in (abc.Awaitable, abc.Coroutine) else shape


def of_input(function: Callable[..., Any]) -> Shape:
    """Returns the shape that the function of a flow declares for its second parameter."""
    try:
        name = list(inspect.signature(function).parameters)[1]
        outermost = inspect.signature(function, follow_wrapped=False).parameters.values()
    except (IndexError, TypeError, ValueError):
        return Any
    while isinstance(function, functools.partial):
        function = function.func
    # A decorator that names the input may convert it itself, and `wraps` has replaced its annotations.
    if hasattr(function, "__wrapped__") and all(it.kind is not it.VAR_POSITIONAL for it in outermost):
        return Any
    return _declared(function, name)


def _declared(function: Callable[..., Any], name: str) -> Shape:
    """Returns an annotation if it asks for more than plain data. Other annotations are not checked at run time."""
    function = inspect.unwrap(function)
    try:
        # Only this one is evaluated: the others may name what is imported only for the type checker.
        holder = types.SimpleNamespace(__annotations__={name: function.__annotations__[name]})
        shape = get_type_hints(holder, function.__globals__)[name]
    except (AttributeError, KeyError, NameError, SyntaxError, TypeError):
        return Any
    return shape if _needs_building(shape) else Any


def _needs_building(shape: Shape) -> bool:
    if isinstance(shape, type) and (dataclasses.is_dataclass(shape) or shape in FROM_TEXT):
        return True
    return dataclasses.is_dataclass(get_origin(shape)) or any(map(_needs_building, get_args(shape)))


@functools.lru_cache(maxsize=1_024)
def _field_shapes(kind: type) -> dict[str, Shape]:
    try:
        return get_type_hints(kind)
    except (NameError, SyntaxError, TypeError) as error:
        raise ValueError(f"the annotations of {kind.__name__} cannot be evaluated: {error}") from None


# --- data ------------------------------------------------------------------------------------------------------------


def build(shape: Shape, data: Any, place: str = "the value") -> Any:
    """Returns the data in this shape. Raises ValueError, which names the `place` that does not fit."""
    shape = type(None) if shape is None else getattr(shape, "__supertype__", shape)  # that of a `NewType`
    kind: Shape = get_origin(shape) or shape
    arguments = get_args(shape)
    if kind in UNIONS:
        return _one_of(arguments, data, place)
    if kind is Literal:
        _expect(data in arguments, place, " or ".join(map(repr, arguments)), data)
        return data
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        return _instance(kind, data, place)
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        _expect(any(member.value == data for member in kind), place, f"a value of {kind.__name__}", data)
        return kind(data)
    if kind in (dict, abc.Mapping, abc.MutableMapping):
        _expect(isinstance(data, dict), place, "a dict", data)
        keys, values = arguments or (Any, Any)
        return {build(keys, key, place): build(values, item, f"{place}[{key!r}]") for key, item in data.items()}
    if kind in (list, tuple, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable):
        return _sequence(kind, arguments, data, place)
    return _plain(kind, data, place) if kind in PLAIN else data


def _plain(kind: type, data: Any, place: str) -> Any:
    if type(data) is kind or (kind is float and type(data) is int) or (kind is date and type(data) is datetime):
        return data
    # JSON has only texts and numbers for these.
    is_number = kind is Decimal and type(data) in (int, float)
    _expect(is_number or (kind in FROM_TEXT and isinstance(data, str)), place, kind.__name__, data)
    try:
        return FROM_TEXT[kind](str(data))
    except ValueError:  # It quotes the text.
        raise ValueError(f"{place} is not a valid {kind.__name__}") from None


def _sequence(kind: Shape, arguments: tuple[Shape, ...], data: Any, place: str) -> Any:
    _expect(isinstance(data, list), place, "a list", data)
    if kind is tuple and arguments and arguments[-1] is not Ellipsis:
        _expect(len(data) == len(arguments), place, f"a list of {len(arguments)} items", data)
        shapes = arguments
    else:
        shapes = (arguments[:1] or (Any,)) * len(data)
    items = [build(shape, item, f"{place}[{index}]") for index, (shape, item) in enumerate(zip(shapes, data))]
    return tuple(items) if kind is tuple else items


def _instance(kind: type, data: Any, place: str) -> Any:
    """Builds a dataclass. Unknown fields are ignored, and missing ones get their defaults, so the class may change."""
    _expect(isinstance(data, dict), place, f"a dict with the fields of {kind.__name__}", data)
    shapes = _field_shapes(kind)
    arguments: dict[str, Any] = {}
    attributes: dict[str, Any] = {}
    for field in dataclasses.fields(kind):
        if field.name in data:
            item = data[field.name]
            is_default = item is None and field.default is None
            built = None if is_default else build(shapes[field.name], item, f"{place}.{field.name}")
            (arguments if field.init else attributes)[field.name] = built
        elif field.init and field.default is field.default_factory is dataclasses.MISSING:
            raise ValueError(f"{place} lacks the field `{field.name}` of {kind.__name__}")
        elif field.default_factory not in (dataclasses.MISSING, *EMPTY_FACTORIES):
            # Each run of a flow decodes its data again, and must get the same.
            raise ValueError(f"{place} lacks the field `{field.name}` of {kind.__name__}, whose default may vary")
    if data and _field_names(kind) and not arguments and not attributes:
        raise ValueError(f"{place} has none of the fields of {kind.__name__}")
    try:
        instance = kind(**arguments)
    except Exception as error:  # of the program's `__post_init__`
        raise ValueError(f"{place} is refused by {kind.__name__}: {error!r}") from error
    for name, value in attributes.items():
        object.__setattr__(instance, name, value)  # The class may be frozen.
    return instance


def _one_of(shapes: tuple[Shape, ...], data: Any, place: str) -> Any:
    if type(data) in PLAIN and type(data) in shapes:
        return data
    fitting: list[Any] = []
    mistakes: list[str] = []
    for shape in shapes:
        if shape is not type(None):
            try:
                fitting.append(build(shape, data, place))
            except ValueError as error:
                mistakes.append(str(error))
    if not fitting:
        raise ValueError("; or ".join(mistakes))
    # The data does not name its class, and a guess could turn a refund into a payment.
    instances = [it for it in fitting if dataclasses.is_dataclass(it)]
    if not instances:
        contents = [list(it) if isinstance(it, tuple) else it for it in fitting]
        if isinstance(data, (list, dict)) and any(other != contents[0] for other in contents[1:]):
            raise ValueError(f"{place} fits several types of its union: {TELL_APART}")
        return fitting[0]
    if len(instances) > 1:
        exact = [it for it in instances if _field_names(type(it)) == data.keys()]
        if len(exact) != 1:
            raise ValueError(f"{place} fits {' and '.join(type(it).__name__ for it in instances)}: {TELL_APART}")
        return exact[0]
    if mistakes and _may_be_another(type(instances[0]), shapes, data):
        raise ValueError("; or ".join(mistakes))
    return fitting[0]


def _may_be_another(kind: type, shapes: tuple[Shape, ...], data: dict[str, Any]) -> bool:
    """Returns whether the data has fields that only other classes of a union know, and no Literal that names `kind`."""
    origins: list[Shape] = [get_origin(shape) for name, shape in _field_shapes(kind).items() if name in data]
    if Literal in origins:
        return False
    dropped = data.keys() - _field_names(kind)
    others = [get_origin(shape) or shape for shape in shapes]
    return any(dropped & _field_names(other) for other in others if dataclasses.is_dataclass(other))


def _field_names(kind: Shape) -> set[str]:
    return {field.name for field in dataclasses.fields(kind)}


def _expect(holds: bool, place: str, expected: str, data: Any) -> None:
    if not holds:
        raise ValueError(f"{place} must be {expected}, not this {type(data).__name__}")
