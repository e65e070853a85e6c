"""Turns rustdoc's JSON into facts about each public path.

Each fact is something that a caller may rely on, so a compatible change only adds facts. `exhaustive{N}` means that a
caller can name all N fields or variants: one more replaces that fact, and is therefore a break.
"""

from collections import defaultdict

STANDARD = {"core", "alloc", "std"}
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


class Syntax:
    """Writes types and signatures. A name keeps its crate but not its module, so moving a definition changes nothing."""

    def __init__(self, document, local_crates):
        self.document, self.local_crates = document, local_crates
        self.named = set()

    def path(self, path):
        crate, *_, name = self.document["paths"].get(str(path["id"]), {"path": ["std", path["path"]]})["path"]
        self.named.add(path["id"])
        prefix = "" if crate in STANDARD or crate in self.local_crates else crate + "::"
        return prefix + name + self.arguments(path["args"])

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
            if kind == "type" and inner["is_synthetic"]:
                return None
            if kind == "type":
                bounds = self.bounds(inner["bounds"])
                return (
                    name
                    + (bounds and ": " + bounds)
                    + (f" = {self.type(inner['default'])}" if inner["default"] else "")
                )
            return name if kind == "lifetime" else f"const {name}: {self.type(inner['type'])}"

        def predicate(kind, inner):
            if kind == "bound_predicate":
                return f"{self.type(inner['type'])}: {self.bounds(inner['bounds'])}"
            return f"{inner['lifetime']}: {' + '.join(inner['outlives'])}"

        parameters = [parameter(one["name"], *variant_of(one["kind"])) for one in generics["params"]]
        predicates = sorted(predicate(*variant_of(one)) for one in generics["where_predicates"])
        return enclosed("<", [*parameters, enclosed("where ", predicates, "")], ">")


class Api:
    """The facts of one crate. `documents` has the JSON of each crate of the workspace, since they re-export each other."""

    def __init__(self, crate, documents, internal_crates=()):
        self.documents = documents
        self.syntax = {name: Syntax(document, {crate, *internal_crates}) for name, document in documents.items()}
        self.facts = defaultdict(set)
        self.listed = set()
        self.add(crate, self.item(crate, documents[crate]["root"]), crate)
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

    def add(self, crate, item, path):
        syntax, facts = self.syntax[crate], self.facts[path]
        self.listed.add((crate, item["id"]))
        kind, inner = variant_of(item["inner"])
        if kind in TYPES:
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
            facts.add(f"{'static' if kind == 'static' else 'is'} {syntax.type(inner['type'])}")
        elif kind == "assoc_type":
            facts.add(f"type: {syntax.bounds(inner['bounds'])}")
        elif kind in ("proc_macro", "macro"):
            facts.update(["macro"], [f"#[{name}]" for name in inner["helpers"]] if kind == "proc_macro" else [])
        else:
            raise ValueError(f"{path} is a kind of item that this script does not know: {kind}")
        if kind in ("struct", "enum", "trait"):
            for id in inner.get("impls", inner.get("implementations")):
                self.add_impl(crate, self.item(crate, id), item, path)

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
            elif kind == "use" and inner["is_glob"]:
                self.add_module(found[0], found[1]["inner"]["module"], path)
            else:
                self.add(*found, f"{path}::{name}")

    def fields(self, crate, item, prefix):
        """The facts of a struct's or a variant's fields."""
        _, inner = variant_of(variant_of(item["inner"])[1]["kind"])
        ids = inner["fields"] if isinstance(inner, dict) else inner or []
        fields = self.children(crate, ids)
        for field in fields:
            yield f"{prefix}.{field['name']}: {self.syntax[crate].type(field['inner']['struct_field'])}"
        if len(fields) == len(ids) and not (isinstance(inner, dict) and inner["has_stripped_fields"]) and is_open(item):
            count = "" if inner is None else f"{{{len(ids)}}}" if isinstance(inner, dict) else f"({len(ids)})"
            yield (prefix or "exhaustive") + count

    def add_variants(self, crate, item, facts):
        variants = self.children(crate, item["inner"]["enum"]["variants"])
        if is_open(item):
            facts.add(f"exhaustive{{{len(variants)}}}")
        for variant in variants:
            prefix = "::" + variant["name"]
            facts.update(list(self.fields(crate, variant, prefix)) or [prefix + "{..}"])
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
                self.add(crate, member, f"{path}::{member['name']}")
                if generics or target.get("args"):
                    self.facts[f"{path}::{member['name']}"].add(f"in impl{generics} {syntax.type(impl['for'])}")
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
            self.facts[path].add(f"+{generics}{name}{subject}{types}")
