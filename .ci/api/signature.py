"""Types and signatures from rustdoc's JSON, as text.

Types have no module, and arguments no name: callers depend on neither.
"""

from collections.abc import Iterable
from typing import Any

Json = dict[str, Any]


def variant(value: Json | str) -> tuple[str, Any]:
    """Returns the name and the content of an enum as serde writes it."""
    if isinstance(value, str):
        return value, None
    return next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


def type_of(value: Json) -> str:
    kind, content = variant(value)
    match kind:
        case "resolved_path":
            return named(content)
        case "generic" | "primitive":
            return str(content)
        case "tuple":
            return f"({', '.join(map(type_of, content))})"
        case "slice":
            return f"[{type_of(content)}]"
        case "array":
            return f"[{type_of(content['type'])}; {content['len']}]"
        case "borrowed_ref":
            lifetime = f"{content['lifetime']} " if content["lifetime"] else ""
            return f"&{lifetime}{'mut ' if content['is_mutable'] else ''}{type_of(content['type'])}"
        case "impl_trait":
            return f"impl {bounds(content)}"
        case "dyn_trait":
            return "dyn " + " + ".join(named(bound["trait"]) for bound in content["traits"])
        case "function_pointer":
            return f"fn{signature(content['sig'])}"
        case "qualified_path":
            return f"{type_of(content['self_type'])}::{content['name']}"
    raise ValueError(f"unknown kind of type: {value}")


def named(path: Json) -> str:
    """Returns a type or a trait with its generic arguments."""
    name: str = path["path"].rpartition("::")[2]
    if not path["args"]:
        return name
    kind, content = variant(path["args"])
    if kind == "parenthesized":
        return name + call(map(type_of, content["inputs"]), content["output"])
    return name + angled([*map(argument, content["args"]), *map(constraint, content["constraints"])])


def argument(value: Json) -> str:
    kind, content = variant(value)
    if kind == "type":
        return type_of(content)
    return str(content if kind == "lifetime" else content["expr"])


def constraint(value: Json) -> str:
    kind, content = variant(value["binding"])
    if kind == "equality":
        return f"{value['name']} = {argument(content)}"
    return f"{value['name']}: {bounds(content)}"


def bounds(values: list[Json]) -> str:
    parts = []
    for kind, content in map(variant, values):
        if kind == "trait_bound":
            parts.append(("?" if content["modifier"] == "maybe" else "") + named(content["trait"]))
        elif kind == "use":
            parts.append(f"use<{', '.join(variant(captured)[1] for captured in content)}>")
        else:
            parts.append(content)
    return " + ".join(parts)


def generics(value: Json) -> str:
    """Returns the generic parameters, followed by the bounds of the `where` clause."""
    parts = []
    for parameter in value["params"]:
        kind, content = variant(parameter["kind"])
        # The compiler adds such a parameter for each `impl Trait`.
        if content.get("is_synthetic"):
            continue
        text = parameter["name"]
        if content.get("bounds"):
            text += f": {bounds(content['bounds'])}"
        if kind == "type" and content["default"]:
            text += f" = {type_of(content['default'])}"
        parts.append(text)

    for kind, content in map(variant, value["where_predicates"]):
        if kind == "bound_predicate":
            parts.append(f"{type_of(content['type'])}: {bounds(content['bounds'])}")
    return angled(parts)


def signature(value: Json) -> str:
    inputs = [("self: " if name == "self" else "") + type_of(kind) for name, kind in value["inputs"]]
    return call(inputs, value["output"])


def call(inputs: Iterable[str], output: Json | None) -> str:
    return f"({', '.join(inputs)})" + (f" -> {type_of(output)}" if output else "")
