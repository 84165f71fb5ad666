"""Compares the public items of two builds, from the JSON that rustdoc writes. `ci/api/check` runs it.

cargo-semver-checks overlooks changed types, so this compares whole signatures. It follows re-exports between our crates
and expands type aliases, so an item may move or get another name as long as its old path leads to it.
"""

import gc
import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# The name of a crate, and the id of an item in its file.
Key = tuple[str, int]

PROMISED = ["holdfast_core", "holdfast_net", "holdfast_ctl", "holdfast_server", "holdfast_lab"]
# Traits that the compiler implements, and that programs cannot rely on.
INTERNAL_TRAITS = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}


def is_hidden(item: Json) -> bool:
    return "doc(hidden)" in json.dumps(item["attrs"])


def kind_of(item: Json) -> tuple[str, Json]:
    """Splits a value of one of rustdoc's enums into its variant and its contents."""
    return (item, None) if isinstance(item, str) else next(iter(item.items()))


@dataclass(frozen=True)
class Export:
    key: Key
    is_documented: bool


class Build:
    """The crates of one commit."""

    def __init__(self, folder: Path) -> None:
        self.crates: dict[str, Json] = {file.stem: json.loads(file.read_text()) for file in folder.glob("*.json")}
        self.definitions: dict[tuple[str, ...], Key] = {
            (entry["kind"], *entry["path"]): (name, int(number))
            for name, crate in self.crates.items()
            for number, entry in crate["paths"].items()
            if entry["crate_id"] == 0
        }
        # By path. Functions, constants and macros have a suffix, since a module may have the same name.
        self.exports: dict[str, Export] = {}
        # What signatures call each type. `name_types` fills it.
        self.names: dict[Key, str] = {}
        # For each type, the traits that our other crates implement for it.
        self.traits: dict[Key, list[tuple[str, Json]]] = {}
        for name, crate in self.crates.items():
            for item in crate["index"].values():
                block = item["inner"].get("impl")
                if block and block["trait"] and (target := block["for"].get("resolved_path")):
                    key = self.resolve((name, target["id"]))
                    if key[0] != name:
                        self.traits.setdefault(key, []).append((name, block))
        for name in PROMISED:
            if name in self.crates:
                self.export_module(name, (name, self.crates[name]["root"]), True, ())

    def item(self, key: Key) -> Json:
        return self.crates[key[0]]["index"].get(str(key[1]))

    def resolve(self, key: Key) -> Key:
        """The definition of an item, which may be in another of our crates."""
        entry = self.crates[key[0]]["paths"].get(str(key[1]))
        return self.definitions.get((entry["kind"], *entry["path"]), key) if entry else key

    def export_module(self, path: str, module: Key, is_documented: bool, parents: tuple[Key, ...]) -> None:
        for number in self.item(module)["inner"]["module"]["items"]:
            key = (module[0], number)
            item = self.item(key)
            is_shown = is_documented and not is_hidden(item)
            use = item["inner"].get("use")
            if not use:
                self.export(f"{path}::{item['name']}", key, is_shown, (*parents, module))
            elif use["id"] is not None:
                target = self.resolve((module[0], use["id"]))
                if not use["is_glob"]:
                    self.export(f"{path}::{use['name']}", target, is_shown, (*parents, module))
                elif self.item(target) and "module" in self.item(target)["inner"]:
                    self.export_module(path, target, is_shown, (*parents, module))

    def export(self, path: str, key: Key, is_documented: bool, parents: tuple[Key, ...]) -> None:
        item = self.item(key)
        kind, inner = kind_of(item["inner"] if item else "foreign")
        is_documented = is_documented and not (item and is_hidden(item))
        if kind == "type_alias" and (aliased := inner["type"].get("resolved_path")) and not aliased["args"]:
            key = self.resolve((key[0], aliased["id"]))
        suffix = {"function": "()", "constant": " (constant)", "static": " (constant)", "macro": "!"}.get(kind, "")
        self.exports[path + suffix] = Export(key, is_documented)
        if kind == "module" and key not in parents:
            self.export_module(path, key, is_documented, parents)

    def name_types(self, earlier: "Build") -> None:
        """Names each type by its first path in the earlier build."""
        for path, export in earlier.exports.items():
            if path in self.exports:
                self.names.setdefault(self.exports[path].key, earlier.names.get(export.key, path))

    def text(self, crate: str, value: Json) -> str:
        """A type, a bound or a list of them, in a form that is close to Rust."""
        if isinstance(value, list):
            return ", ".join(self.text(crate, part) for part in value)
        if not isinstance(value, dict):
            return "" if value is None else str(value)
        if "path" in value and "id" in value:
            return self.text_of_path(crate, value)
        match kind_of(value):
            case "borrowed_ref", inner:
                lifetime = "'static " if inner["lifetime"] == "'static" else ""
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.text(crate, inner['type'])}"
            case "tuple", inner:
                return f"({self.text(crate, inner)})"
            case "slice", inner:
                return f"[{self.text(crate, inner)}]"
            case "impl_trait" | "dyn_trait" as kind, inner:
                return f"{kind.removesuffix('_trait')} {self.text(crate, inner)}"
            case "lifetime", inner if inner != "'static":
                return ""
        parts = (self.text(crate, part) for part in value.values() if part and part != "none")
        return " ".join(part for part in parts if part)

    def text_of_path(self, crate: str, path: Json) -> str:
        key = self.resolve((crate, path["id"]))
        item = self.item(key)
        arguments = self.text(crate, path["args"]).strip(", ")
        if item and (alias := item["inner"].get("type_alias")) and not arguments:
            return self.text(key[0], alias["type"])
        entry = self.crates[crate]["paths"].get(str(path["id"]))
        name = self.names.get(key, entry["path"][-1] if entry else path["path"])
        return f"{name}<{arguments}>" if arguments else name

    def generics(self, crate: str, generics: Json) -> str:
        types = [it for it in generics["params"] if "lifetime" not in it["kind"]]
        bounds = self.text(crate, types + generics["where_predicates"])
        return f" where {bounds}" if bounds else ""

    def signature(self, key: Key) -> str:
        crate = key[0]
        match kind_of(self.item(key)["inner"]):
            case "function", inner:
                inputs = self.text(crate, [type_ for _, type_ in inner["sig"]["inputs"]])
                output = self.text(crate, inner["sig"]["output"]) or "()"
                prefix = "async " if inner["header"]["is_async"] else ""
                return f"{prefix}fn({inputs}) -> {output}{self.generics(crate, inner['generics'])}"
            case "struct_field", inner:
                return self.text(crate, inner)
            case "constant" | "static" | "assoc_const" | "assoc_type" | "type_alias", inner:
                return self.text(crate, inner["type"])
            case "struct" | "enum" | "trait" as kind, inner:
                return kind + self.generics(crate, inner["generics"])
            case kind, _:
                return kind

    def members(self, key: Key, with_hidden: bool) -> Iterator[tuple[str, str]]:
        """Each property of an item that a program can depend on, as a suffix for its path and a description."""
        crate = key[0]
        item = self.item(key)
        if not item or (is_hidden(item) and not with_hidden):
            return
        yield "", self.signature(key)
        kind, inner = kind_of(item["inner"])
        if kind == "function" and inner["header"]["is_const"]:
            yield " is const", "yes"
        if kind not in ("struct", "enum", "variant", "trait"):
            return
        parts, is_complete = parts_of(kind, inner)
        named = [(crate, number) for number in parts if number is not None]
        if kind == "trait":
            required = [it for it in named if not self.item(it)["inner"].get("function", {}).get("has_body")]
            yield " requires", ", ".join(sorted(self.item(it)["name"] for it in required))
        elif is_complete and "non_exhaustive" not in item["attrs"]:
            yield " consists of", ", ".join(sorted(self.item(it)["name"] for it in named))
        blocks = [(crate, self.item((crate, number))["inner"]["impl"]) for number in inner.get("impls", [])]
        for owner, block in blocks + self.traits.get(key, []):
            if not block["trait"]:
                named += [(crate, number) for number in block["items"]]
            elif not (block["blanket_impl"] or block["is_negative"] or block["trait"]["path"] in INTERNAL_TRAITS):
                yield f" implements {self.text(owner, block['trait'])} for {self.text(owner, block['for'])}", "yes"
        for member in named:
            separator = "." if "struct_field" in self.item(member)["inner"] else "::"
            for suffix, description in self.members(member, with_hidden):
                yield f"{separator}{self.item(member)['name']}{suffix}", description


def parts_of(kind: str, inner: Json) -> tuple[list[int | None], bool]:
    """The fields, variants or methods of a definition, and whether all of them are public."""
    if kind == "trait":
        return inner["items"], True
    if kind == "enum":
        return inner["variants"], True
    match kind_of(inner["kind"]):
        case _, {"fields": fields, "has_stripped_fields": has_private}:
            return fields, not has_private
        case "tuple", fields:
            return fields, None not in fields
        case _:
            return [], True


def breaks(earlier: Build, later: Build) -> Iterator[str]:
    """The changes that can stop a program on the documented items of `earlier` from compiling."""
    compared: set[tuple[Key, Key]] = set()
    missing: list[str] = []
    for path, export in earlier.exports.items():
        if not export.is_documented or any(path.startswith(f"{parent}::") for parent in missing):
            continue
        if path not in later.exports:
            missing.append(path)
            yield f"{path} is missing"
        elif (pair := (export.key, later.exports[path].key)) not in compared:
            compared.add(pair)
            members = dict(later.members(pair[1], with_hidden=True))
            for suffix, old in earlier.members(pair[0], with_hidden=False):
                if suffix not in members:
                    yield f"{path}{suffix} is missing"
                elif members[suffix] != old:
                    yield f"{path}{suffix} was `{old}`, and is `{members[suffix]}`"


def additions(earlier: Build, later: Build) -> Iterator[tuple[str, bool]]:
    """The new documented items, and for each whether it is a type that can never grow."""
    known = {later.exports[path].key for path in earlier.exports if path in later.exports}
    for path, export in later.exports.items():
        if export.is_documented and export.key not in known:
            # Protobuf messages are generated.
            yield path, " consists of" in dict(later.members(export.key, with_hidden=False)) and "::proto::" not in path


def main(earlier_folder: str, later_folder: str) -> int:
    # The files become millions of objects that stay in use, and most of the time would go into searching them.
    gc.disable()
    earlier = Build(Path(earlier_folder))
    later = Build(Path(later_folder))
    if not earlier.exports:
        sys.exit(f"api: {earlier_folder} has no items to compare")
    earlier.name_types(earlier)
    later.name_types(earlier)
    problems = list(breaks(earlier, later))
    for path, is_exhaustive in additions(earlier, later):
        print(f"new: {path}")
        if is_exhaustive:
            problems.append(f"{path} is new, and needs #[non_exhaustive] or #[doc(hidden)]")
    for problem in problems:
        print(f"problem: {problem}")
    documented = sum(export.is_documented for export in earlier.exports.values())
    print(f"api: items={documented} problems={len(problems)}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
