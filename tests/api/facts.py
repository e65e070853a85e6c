"""Turns rustdoc's JSON into facts about each public path.

Each fact is something that a caller may rely on, so a compatible change only adds facts. `exhaustive{N}` means that a
caller can name all N fields or variants: one more replaces that fact, and is therefore a break.

A parser of the sources would miss generated items and auto traits, which the JSON has.
"""

import re
from collections import defaultdict

STANDARD = {"core", "alloc", "std"}
# Other standard names keep their module, as in `io::Error`.
UNAMBIGUOUS = {"boxed", "clone", "cmp", "convert", "default", "marker", "option", "panic", "result", "string", "vec"}
# Callers on stable Rust cannot name these.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}
TYPES = {"struct", "enum", "union", "trait", "type_alias"}


def variant_of(value):
    """The name and content of an enum that serde has written."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def enclosed(opening, parts, closing):
    parts = [part for part in parts if part]
    return opening + ", ".join(parts) + closing if parts else ""


def is_open(item):
    return "non_exhaustive" not in item["attrs"]


def gate(item):
    """The features without which an item does not exist, as a suffix for its facts."""
    return "".join(
        f" if {name}" for name in re.findall(r'CfgTrace.*?"feature", value: Some\("([^"]+)', str(item["attrs"]))
    )


class Syntax:
    """Writes types and signatures. A crate's own type is named by its public path, so moving it changes nothing."""

    def __init__(self, document, public_names):
        self.document, self.public_names = document, public_names
        self.named = set()

    def path(self, path):
        defined = self.document["paths"].get(str(path["id"]), {"path": ["_", path["path"]]})["path"]
        self.named.add(path["id"])
        if defined[0] in STANDARD:
            name = defined[-1] if defined[1] in UNAMBIGUOUS else f"{defined[1]}::{defined[-1]}"
        else:
            name = self.public_names.get(tuple(defined), f"{defined[0]}::{defined[-1]}")
        return name + self.arguments(path["args"])

    def arguments(self, arguments):
        kind, inner = variant_of(arguments or "none")
        if kind == "parenthesized":
            return self.call(inner["inputs"], inner["output"])
        if kind != "angle_bracketed":
            return ""
        constraints = [f"{one['name']} = {self.term(variant_of(one['binding'])[1])}" for one in inner["constraints"]]
        return enclosed("<", [*map(self.term, inner["args"]), *constraints], ">")

    def term(self, term):
        if isinstance(term, list):
            return self.bounds(term)
        kind, inner = variant_of(term)
        return self.type(inner) if kind == "type" else inner if kind == "lifetime" else inner["expr"]

    def call(self, inputs, output):
        return f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")

    def bounds(self, bounds):
        def bound(kind, inner):
            if kind == "trait_bound":
                return "?" * (inner["modifier"] == "maybe") + self.path(inner["trait"])
            return inner if kind == "outlives" else enclosed("use<", [variant_of(one)[1] for one in inner], ">")

        return " + ".join(sorted(bound(*variant_of(one)) for one in bounds))

    def type(self, written):
        match variant_of(written):
            case "resolved_path", path:
                return self.path(path)
            case "generic" | "primitive", name:
                return name
            case "tuple", types:
                return self.call(types, None)
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", to:
                return (
                    f"&{to['lifetime'] or ''} ".replace("& ", "&") + "mut " * to["is_mutable"] + self.type(to["type"])
                )
            case "raw_pointer", to:
                return ("*mut " if to["is_mutable"] else "*const ") + self.type(to["type"])
            case "impl_trait", bounds:
                return "impl " + self.bounds(bounds)
            case "dyn_trait", dyn:
                traits = sorted(self.path(one["trait"]) for one in dyn["traits"])
                return "dyn " + " + ".join(filter(None, [*traits, dyn["lifetime"]]))
            case "function_pointer", pointer:
                return "fn" + self.call([type for _, type in pointer["sig"]["inputs"]], pointer["sig"]["output"])
            case "qualified_path", path:
                return f"{self.type(path['self_type'])}::{path['name']}"
        raise ValueError(f"rustdoc wrote a kind of type that this script does not know: {written}")

    def generics(self, generics):
        def parameter(name, kind, inner):
            if kind == "const":
                return f"const {name}: {self.type(inner['type'])}"
            if kind == "type" and inner["is_synthetic"]:
                return None
            if kind == "type" and inner["bounds"]:
                predicates.append(f"{name}: {self.bounds(inner['bounds'])}")
            return name + (f" = {self.type(inner['default'])}" if inner.get("default") else "")

        def predicate(kind, inner):
            if kind == "bound_predicate":
                return f"{self.type(inner['type'])}: {self.bounds(inner['bounds'])}"
            return f"{inner['lifetime']}: {' + '.join(inner['outlives'])}"

        predicates = [predicate(*variant_of(one)) for one in generics["where_predicates"]]
        parameters = [parameter(one["name"], *variant_of(one["kind"])) for one in generics["params"]]
        return enclosed("<", [*parameters, enclosed("where ", sorted(predicates), "")], ">")


class Api:
    """The facts of one crate. `documents` has the JSON of each crate of the workspace, since they re-export each other."""

    def __init__(self, crate, documents, internal_crates=()):
        self.documents = documents
        # The first pass only finds the public names.
        self.public_names = {}
        self.collect(crate, internal_crates, {})
        self.collect(crate, internal_crates, dict(self.public_names))

    def collect(self, crate, internal_crates, public_names):
        self.syntax = {name: Syntax(document, public_names) for name, document in self.documents.items()}
        self.facts = defaultdict(set)
        self.listed = set()
        self.add(crate, self.item(crate, self.documents[crate]["root"]), crate)
        # A type in a signature can be used even if no public path leads to it.
        while unlisted := [
            found for found in self.named_types({crate, *internal_crates}) if found[0] not in self.listed
        ]:
            for (owner, _), item in unlisted:
                self.add(owner, item, f"{crate}::_::{item['name']}")

    def named_crates(self):
        """The crates that a caller needs in the same version, because signatures name their types."""
        paths = [(syntax.document["paths"], syntax.named) for syntax in self.syntax.values()]
        return {known[str(id)]["path"][0] for known, ids in paths for id in ids if str(id) in known}

    def named_types(self, crates):
        for crate, syntax in self.syntax.items():
            for owner, item in filter(None, [self.resolve(crate, id) for id in syntax.named]):
                if owner in crates:
                    yield (owner, item["id"]), item

    def item(self, crate, id):
        return self.documents[crate]["index"].get(str(id))

    def resolve(self, crate, id):
        """The crate that defines an item, and the item; None if that is not a crate of the workspace."""
        summary = self.documents[crate]["paths"].get(str(id))
        owner = summary["path"][0] if summary else crate
        if owner not in self.documents:
            return None
        if owner != crate:
            paths = self.documents[owner]["paths"].items()
            id = next(id for id, one in paths if (one["path"], one["kind"]) == (summary["path"], summary["kind"]))
        return (owner, item) if (item := self.item(owner, id)) else None

    def children(self, crate, ids):
        items = (self.item(crate, id) for id in ids if id is not None)
        return [item for item in items if item and item["visibility"] in ("public", "default")]

    def add(self, crate, item, path, outer_gate=""):
        syntax, facts = self.syntax[crate], set()
        self.listed.add((crate, item["id"]))
        kind, inner = variant_of(item["inner"])
        if kind in TYPES:
            defined, name = tuple(syntax.document["paths"][str(item["id"])]["path"]), path.partition("::")[2]
            self.public_names[defined] = min(
                name, self.public_names.get(defined, name), key=lambda one: (len(one), one)
            )
            facts.add(kind.removesuffix("_alias") + syntax.generics(inner["generics"]))
        if kind == "module":
            facts.add("mod")
            self.add_module(crate, inner, path)
        elif kind == "struct":
            facts.update(self.fields(crate, item, ""))
        elif kind == "enum":
            self.add_variants(crate, item, facts)
        elif kind == "trait":
            self.add_trait(crate, inner, path)
        elif kind == "function":
            header, inputs = inner["header"], inner["sig"]["inputs"]
            call = syntax.call([type for _, type in inputs], inner["sig"]["output"])
            keyword = "async " * header["is_async"] + "unsafe " * header["is_unsafe"] + "fn"
            facts.add(keyword + syntax.generics(inner["generics"]) + call)
            facts.update(["const"] * header["is_const"], ["method"] * any(name == "self" for name, _ in inputs))
        elif kind in ("constant", "assoc_const", "static", "type_alias"):
            keyword = "is " if kind != "static" else "static mut " if inner["is_mutable"] else "static "
            facts.add(keyword + syntax.type(inner["type"]).replace("&'static ", "&"))
        elif kind == "assoc_type":
            facts.add(f"type: {syntax.bounds(inner['bounds'])}")
        elif kind in ("proc_macro", "macro"):
            facts.update(["macro"], [f"#[{name}]" for name in inner["helpers"]] if kind == "proc_macro" else [])
        else:
            raise ValueError(f"{path} is a kind of item that this script does not know: {kind}")
        self.facts[path].update(fact + outer_gate + gate(item) for fact in facts)
        if kind in ("struct", "enum", "trait"):
            for id in inner.get("impls", inner.get("implementations")):
                self.add_impl(crate, self.item(crate, id), item, path)
        if any(fact[0] in ".:" for fact in facts) and "+ops::Drop" not in self.facts[path]:
            self.facts[path].add("destructurable")

    def add_module(self, crate, module, path):
        for child in self.children(crate, module["items"]):
            kind, inner = variant_of(child["inner"])
            name = inner["name"] if kind == "use" else child["name"]
            if kind == "impl" or ("::" not in path and name == "internal" and "hidden" in str(child["attrs"])):
                continue
            found = self.resolve(crate, inner["id"]) if kind == "use" else (crate, child)
            if not found:
                self.facts[f"{path}::{name}"].add(
                    "is " + self.syntax[crate].path({**inner, "path": name, "args": None})
                )
            elif kind == "use" and inner["is_glob"] and "enum" in found[1]["inner"]:
                self.facts[path].add(f"use {found[1]['name']}::*")
            elif kind == "use" and inner["is_glob"]:
                self.add_module(found[0], found[1]["inner"]["module"], path)
            else:
                self.add(*found, f"{path}::{name}", gate(child) if kind == "use" else "")

    def fields(self, crate, item, prefix):
        """The facts of a struct's or a variant's fields."""
        _, inner = variant_of(variant_of(item["inner"])[1]["kind"])
        ids = inner["fields"] if isinstance(inner, dict) else inner or []
        fields = self.children(crate, ids)
        for field in fields:
            yield f"{prefix}.{field['name']}: {self.syntax[crate].type(field['inner']['struct_field'])}{gate(field)}"
        if len(fields) == len(ids) and not (isinstance(inner, dict) and inner["has_stripped_fields"]) and is_open(item):
            count = "" if inner is None else f"{{{len(ids)}}}" if isinstance(inner, dict) else f"({len(ids)})"
            yield (prefix or "exhaustive") + count

    def add_variants(self, crate, item, facts):
        variants = self.children(crate, item["inner"]["enum"]["variants"])
        if is_open(item):
            facts.add(f"exhaustive{{{len(variants)}}}")
        if all(variant["inner"]["variant"]["kind"] == "plain" and is_open(variant) for variant in variants):
            facts.add("castable")
        for variant in variants:
            prefix = "::" + variant["name"]
            facts.update(fact + gate(variant) for fact in self.fields(crate, variant, prefix))
            facts.update([prefix + "{..}" + gate(variant)] * (not is_open(variant)))
            if discriminant := variant["inner"]["variant"]["discriminant"]:
                facts.add(f"{prefix} = {discriminant['value']}")

    def add_trait(self, crate, trait, path):
        required = []
        for member in self.children(crate, trait["items"]):
            self.add(crate, member, f"{path}::{member['name']}")
            kind, inner = variant_of(member["inner"])
            if not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                required.append(member["name"])
        supertraits = self.syntax[crate].bounds(trait["bounds"])
        self.facts[path].add(
            enclosed("requires ", ["unsafe" * trait["is_unsafe"], supertraits, *sorted(required)], "") or "marker"
        )
        self.facts[path].update(["dyn"] * trait["is_dyn_compatible"])

    def add_impl(self, crate, item, owner, path):
        syntax, impl = self.syntax[crate], item["inner"]["impl"]
        if impl["blanket_impl"] or impl["is_negative"]:
            return
        target = impl["for"].get("resolved_path", {})
        is_own = target.get("id") == owner["id"]
        generics = syntax.generics(impl["generics"])
        if impl["trait"] is None:
            for member in self.children(crate, impl["items"]):
                member_path, own = f"{path}::{member['name']}", syntax.type(impl["for"])
                self.add(crate, member, member_path, gate(item))
                self.facts[member_path] = {
                    re.sub(rf"(?<![\w:]){re.escape(own)}(?![\w:])", "Self", fact) for fact in self.facts[member_path]
                }
                if generics or target.get("args"):
                    self.facts[member_path].add(f"in impl{generics} {own}")
            return
        # An impl between two types of this workspace is listed with its own type, if that type is public.
        if not is_own and target and self.resolve(crate, target["id"]):
            return
        if (name := syntax.path(impl["trait"])) not in UNSTABLE_TRAITS:
            members = [
                (member["name"], member["inner"].get("assoc_type")) for member in self.children(crate, impl["items"])
            ]
            types = enclosed(
                " { ", sorted(f"{name} = {syntax.type(one['type'])}" for name, one in members if one), " }"
            )
            subject = "" if is_own and not target.get("args") else f" for {syntax.type(impl['for'])}"
            self.facts[path].add(f"+{generics}{name}{subject}{types}{gate(item)}")
