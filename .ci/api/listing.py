"""The public items of a crate, under each path by which a program can name them.

Re-exports are followed into the other crates of the workspace, so moving an item changes no line. cargo-public-api and
cargo-semver-checks read one crate, and would see nothing behind `rpc-core`.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from signature import Json, bounds, generics, named, signature, type_of, variant

# Separates a type from the list of its traits.
IMPLEMENTS = " implements "
# Traits that stable Rust cannot name.
UNSTABLE = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass
class Item:
    crate: Json
    json: Json

    def parts(self, ids: list[int | None]) -> list["Item"]:
        """Returns items of the same crate, without the private and hidden ones."""
        index = self.crate["index"]
        return [Item(self.crate, index[str(part)]) for part in ids if str(part) in index]

    @property
    def is_open(self) -> bool:
        return "non_exhaustive" in self.json["attrs"]


class Workspace:
    def __init__(self, crates: dict[str, Json]) -> None:
        self.crates = crates
        self.definitions: dict[tuple[str, ...], Item] = {}
        for crate in crates.values():
            for key, summary in crate["paths"].items():
                if summary["crate_id"] == 0 and key in crate["index"]:
                    self.definitions[(summary["kind"], *summary["path"])] = Item(crate, crate["index"][key])

    def listing(self, name: str) -> list[str]:
        crate = self.crates[name]
        return sorted(set(self.exported(name, Item(crate, crate["index"][str(crate["root"])]))))

    def exported(self, path: str, item: Item) -> Iterator[str]:
        yield from described(path, item)
        for child in item.parts(item.json["inner"].get("module", {}).get("items", [])):
            use = child.json["inner"].get("use")
            if use is None:
                yield from self.exported(f"{path}::{child.json['name']}", child)
            else:
                yield from self.reexported(path if use["is_glob"] else f"{path}::{use['name']}", child, use["id"])

    def reexported(self, path: str, use: Item, target_id: int) -> Iterator[str]:
        if local := use.parts([target_id]):
            yield from self.exported(path, local[0])
            return
        summary = use.crate["paths"].get(str(target_id))
        if summary is None:
            yield f"{path} from a hidden module"
            return
        if target := self.definitions.get((summary["kind"], *summary["path"])):
            yield from self.exported(path, target)
        elif summary["path"][0] not in self.crates:
            yield f"{path} from {summary['path'][0]}"


def described(path: str, item: Item) -> Iterator[str]:
    """Returns the lines of an item and of its members.

    Where a further member would break programs, the item's own line has their number, so that the addition removes a line.
    """
    kind, content = variant(item.json["inner"])
    members: list[Item] = []
    text: str
    match kind:
        case "module" | "macro" | "proc_macro":
            text = kind
        case "function":
            prefix = "".join(f"{word} " for word in ("const", "async", "unsafe") if content["header"][f"is_{word}"])
            text = f"{prefix}fn{generics(content['generics'])}{signature(content['sig'])}"
        case "constant" | "assoc_const" | "static":
            text = f"{'static' if kind == 'static' else 'const'} {type_of(content['type'])}"
        case "type_alias":
            text = f"type{generics(content['generics'])} = {type_of(content['type'])}"
        case "assoc_type":
            text = f"type {bounds(content['bounds'])}".rstrip()
        case "struct_field":
            text = f"field {type_of(content)}"
        case "struct" | "variant":
            ids = field_ids(content["kind"])
            members = item.parts(ids)
            text = f"struct{generics(content['generics'])}" if kind == "struct" else kind
            if not item.is_open and None not in ids:
                text += f" of {len(members)}"
        case "enum":
            members = item.parts(content["variants"])
            text = f"enum{generics(content['generics'])}" + ("" if item.is_open else f" of {len(members)}")
        case "trait":
            members = item.parts(content["items"])
            text = trait(content, members)
        case _:
            raise ValueError(f"{path} is an unknown kind of item: {kind}")

    yield f"{path} {text}"
    for member in members:
        yield from described(f"{path}::{member.json['name']}", member)
    if kind in ("struct", "enum"):
        yield from implemented(path, item.parts(content["impls"]))


def field_ids(shape: Json | str) -> list[int | None]:
    """Returns the fields of a struct or a variant. `None` stands for private ones."""
    kind, content = variant(shape)
    if content is None:
        return []
    if kind == "tuple":
        return list(content)
    return [*content["fields"], None] if content["has_stripped_fields"] else list(content["fields"])


def trait(content: Json, members: list[Item]) -> str:
    text = f"trait{generics(content['generics'])}"
    if content["bounds"]:
        text += f": {bounds(content['bounds'])}"
    required = [member for member in members if not variant(member.json["inner"])[1].get("has_body")]
    return f"{text} that requires {len(required)}"


def implemented(path: str, blocks: list[Item]) -> Iterator[str]:
    """Returns the methods of a type, and one line with its traits."""
    traits = set()
    for block in blocks:
        content = block.json["inner"]["impl"]
        if content["trait"] is None:
            for member in block.parts(content["items"]):
                yield from described(f"{path}::{member.json['name']}", member)
        elif not content["blanket_impl"] and not content["is_negative"]:
            traits.add(named(content["trait"]))
    if stable := sorted(traits - UNSTABLE):
        yield path + IMPLEMENTS + " | ".join(stable)


def promises(lines: list[str]) -> set[str]:
    """Returns the lines with one trait in each, so that a further trait removes none."""
    found: set[str] = set()
    for line in lines:
        path, separator, traits = line.partition(IMPLEMENTS)
        found.update(path + separator + name for name in traits.split(" | "))
    return found
