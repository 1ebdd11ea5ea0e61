"""The public items of a crate, under each path by which a program can name them.

Re-exports are followed into the other crates of the workspace, so moving an item changes no line. cargo-public-api and
cargo-semver-checks read one crate, and would see nothing behind `rpc-core`.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from signature import Json, bounds, generics, named, signature, type_of, variant

# Separates a type from the list of its traits.
IMPLEMENTS = " implements "
# Prefix of the crates that implement traits for each other's types.
SPLIT_LIBRARY = "kv_client"
# Traits that stable Rust cannot name.
UNSTABLE = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass
class Item:
    crate: Json
    json: Json
    # Implementations of traits that involve this type, and are in another of the crates behind the same API.
    impls_elsewhere: list["Item"] = field(default_factory=list)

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
        for name, crate in crates.items():
            if name.startswith(SPLIT_LIBRARY):
                self.note_impls_elsewhere(crate)

    def note_impls_elsewhere(self, crate: Json) -> None:
        for json in crate["index"].values():
            content = json["inner"].get("impl")
            if not content or not content["trait"] or content["blanket_impl"]:
                continue
            arguments = (content["trait"]["args"] or {}).get("angle_bracketed", {}).get("args", [])
            for type_ in [content["for"], *(argument.get("type", {}) for argument in arguments)]:
                summary = crate["paths"].get(str(type_.get("resolved_path", {}).get("id")))
                if not summary or summary["crate_id"] == 0 or not summary["path"][0].startswith(SPLIT_LIBRARY):
                    continue
                if target := self.definitions.get((summary["kind"], *summary["path"])):
                    target.impls_elsewhere.append(Item(crate, json))

    def defined(self, item: Item) -> Item:
        """Returns an item with all that is known of it."""
        summary = item.crate["paths"].get(str(item.json["id"]))
        return self.definitions.get((summary["kind"], *summary["path"]), item) if summary else item

    def listing(self, name: str) -> list[str]:
        crate = self.crates[name]
        return sorted(set(self.exported(name, Item(crate, crate["index"][str(crate["root"])]))))

    def exported(self, path: str, item: Item) -> Iterator[str]:
        yield from described(path, self.defined(item))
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
        yield from implemented(path, item.parts(content["impls"]) + item.impls_elsewhere)
    if kind == "trait":
        yield from implementors(path, item)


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


def implementors(path: str, item: Item) -> Iterator[str]:
    """Returns the implementations of a trait that no line of a type has: blanket ones, and those for other crates' types."""
    for block in item.parts(item.json["inner"]["trait"]["implementations"]):
        content = block.json["inner"]["impl"]
        is_own_type = str(content["for"].get("resolved_path", {}).get("id")) in item.crate["index"]
        # rustdoc repeats a blanket implementation for each type that it covers.
        if not is_own_type and not content["blanket_impl"]:
            yield f"{path} impl{generics(content['generics'])} {named(content['trait'])} for {type_of(content['for'])}"


def promises(lines: list[str]) -> set[str]:
    """Returns the lines with one trait in each, so that a further trait removes none."""
    found: set[str] = set()
    for line in lines:
        path, separator, traits = line.partition(IMPLEMENTS)
        found.update(path + separator + name for name in traits.split(" | "))
    return found
