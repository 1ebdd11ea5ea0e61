//! Determines the shape of a type from the requests of its `Deserialize` implementation.
//!
//! A [`Probe`] is a deserializer that records each request (a number, a struct with these fields, ..) and
//! returns a sample: 1, `"1"`, one element, each variant of an enum in turn. The type is traced repeatedly
//! until nothing new is found. This works for every type that can be deserialized, without a separate derive.
//! Its limits:
//!
//! - Types that accept anything are [`Shape::Any`] (CBOR values; untagged, internally and adjacently tagged
//!   enums).
//! - A type that refuses the sample (such as a text that must be a date) has the shape it requested, but the
//!   fields after it in the same struct remain [`Shape::Any`], since serde offers no way to continue. Types
//!   that stand alone are not affected.
//! - `#[serde(default)]`, `skip_serializing_if` and field aliases are ignored: they change which fields are
//!   optional, not the shape.

use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::shape::{Body, Content, Definition, Field, Shape, Shapes, Variant};

/// Maximum number of passes over one type. Each pass except the last finds something new, so only huge types
/// reach it.
const PASSES_MAX: usize = 4_096;
/// Maximum nesting depth.
const DEPTH_MAX: usize = 64;
/// Maximum number of values created for one type.
const STEPS_MAX: usize = 1 << 20;

impl Shapes {
    /// Adds the shape of `T` to the roots.
    #[must_use]
    pub fn with<T: DeserializeOwned>(mut self) -> Self {
        // Only the requests matter, not the result.
        let root = shape_of(|probe| drop(T::deserialize(probe)), &mut self.definitions);
        self.roots.push(root);
        self
    }
}

/// Returns the shape of the type that `pass` deserializes. Adds structs and enums to `definitions` unless they are
/// already there.
fn shape_of(pass: fn(Probe<'_, '_>), definitions: &mut Vec<Definition>) -> Shape {
    let mut root = Shape::Any;
    let mut tracer = Tracer::new(definitions);
    for _ in 0..PASSES_MAX {
        let before = tracer.news;
        let mut seen = Shape::Any;
        pass(Probe { tracer: &mut tracer, seen: &mut seen });
        merge(&mut root, seen);
        if tracer.news == before {
            break;
        }
    }
    root
}

/// Adds the details of `seen` that are missing in `known`.
fn merge(known: &mut Shape, seen: Shape) {
    match (known, seen) {
        (known @ Shape::Any, seen) => *known = seen,
        (Shape::Optional(known), Shape::Optional(seen)) | (Shape::List(known), Shape::List(seen)) => {
            merge(known, *seen);
        }
        (Shape::Map(key, value), Shape::Map(seen_key, seen_value)) => {
            merge(key, *seen_key);
            merge(value, *seen_value);
        }
        (Shape::Tuple(known), Shape::Tuple(seen)) => {
            for (known, seen) in known.iter_mut().zip(seen) {
                merge(known, seen);
            }
        }
        _ => {}
    }
}

/// Results of all passes so far.
struct Tracer<'a> {
    definitions: &'a mut Vec<Definition>,
    /// Progress by definition and variant; empty for structs.
    progress: Vec<Vec<Progress>>,
    /// Definitions being traced, outermost first.
    stack: Vec<usize>,
    depth: usize,
    steps: usize,
    /// Definition and index of field names that the struct rejected as aliases of other fields.
    aliases: Vec<(usize, usize)>,
    /// Number of findings.
    news: usize,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// Set while the variant is being traced further up the stack.
    open: bool,
    /// Number of findings when the variant was first created.
    made: Option<usize>,
    /// Set after a pass through the variant found nothing new.
    settled: bool,
}

/// Visit of one variant of an enum.
struct Visit {
    definition: usize,
    chosen: usize,
    name: &'static str,
    content: Content,
    /// Number of findings before the visit.
    before: usize,
    within_itself: bool,
    was_open: bool,
}

// What does not depend on a type stands outside of the generic functions, which are compiled again for each one.
impl<'a> Tracer<'a> {
    fn new(definitions: &'a mut Vec<Definition>) -> Self {
        // Definitions of earlier types are known. They are traced again only to create values of this type.
        let progress = definitions
            .iter()
            .map(|definition| match &definition.body {
                Body::Enum(variants) => vec![Progress::default(); variants.len()],
                Body::Struct(_) => Vec::new(),
            })
            .collect();
        Self { definitions, progress, stack: Vec::new(), depth: 0, steps: 0, aliases: Vec::new(), news: 0 }
    }

    fn find_struct(&mut self, name: &'static str, fields: &'static [&'static str]) -> usize {
        let found = self.definitions.iter().position(|other| {
            other.name == name
                && matches!(&other.body, Body::Struct(known) if known.iter().map(|field| field.name).eq(fields.iter().copied()))
        });
        found.unwrap_or_else(|| {
            let body = Body::Struct(unknown_fields(fields));
            self.define(Definition { name, body }, Vec::new())
        })
    }

    fn find_enum(&mut self, name: &'static str, names: &'static [&'static str]) -> usize {
        let found = self.definitions.iter().position(|other| {
            other.name == name
                && matches!(&other.body, Body::Enum(known) if known.iter().map(|variant| variant.name).eq(names.iter().copied()))
        });
        found.unwrap_or_else(|| {
            let variants = names.iter().map(|name| Variant { name, content: Content::Unknown }).collect();
            let progress = vec![Progress::default(); names.len()];
            self.define(Definition { name, body: Body::Enum(variants) }, progress)
        })
    }

    fn define(&mut self, definition: Definition, progress: Vec<Progress>) -> usize {
        self.news += 1;
        self.definitions.push(definition);
        self.progress.push(progress);
        self.definitions.len() - 1
    }

    /// Returns whether the innermost struct or enum contains itself. Optional values are then no longer
    /// traced.
    fn recurses(&self) -> bool {
        self.stack.split_last().is_some_and(|(last, outer)| outer.contains(last))
    }

    /// Returns the variant to create next, preferably one that may add information. Within itself, an enum
    /// uses the variant that was created first, because that one does not contain the enum.
    fn choose(&self, definition: usize) -> usize {
        let Some(variants) = self.progress.get(definition) else { return 0 };
        let fresh = variants.iter().position(|variant| !variant.settled && !variant.open);
        let made =
            variants.iter().enumerate().filter_map(|(index, variant)| Some((variant.made?, index))).min();
        let made = made.map(|(_, index)| index);
        let within_itself = self.stack.contains(&definition);
        if within_itself { made.or(fresh) } else { fresh.or(made) }.unwrap_or(0)
    }

    /// Begins a visit of the next variant of an enum. Fails if it has none.
    fn begin_variant(&mut self, definition: usize, names: &[&'static str]) -> Result<Visit, Refused> {
        let (chosen, before, within_itself) =
            (self.choose(definition), self.news, self.stack.contains(&definition));
        let name = *names.get(chosen).ok_or(Refused)?;
        let open = |(_, progress): (_, &mut Progress)| std::mem::replace(&mut progress.open, true);
        let was_open = self.variant(definition, chosen).is_some_and(open);
        self.stack.push(definition);
        Ok(Visit { definition, chosen, name, content: Content::Unknown, before, within_itself, was_open })
    }

    fn end_variant(&mut self, visit: Visit, is_made: bool) {
        self.stack.pop();
        let mut news = self.news;
        if let Some((known, progress)) = self.variant(visit.definition, visit.chosen) {
            if *known == Content::Unknown && visit.content != Content::Unknown {
                news += 1;
            }
            merge_content(known, visit.content);
            progress.open = visit.was_open;
            if is_made {
                progress.made.get_or_insert(visit.before);
            }
            // A finished variant counts as a finding, so that the next pass creates another one. A visit
            // within the enum itself does not count, since it skips optional values.
            if news == visit.before && !progress.settled && !visit.within_itself {
                progress.settled = true;
                news += 1;
            }
        }
        self.news = news;
    }

    fn variant(&mut self, definition: usize, variant: usize) -> Option<(&mut Content, &mut Progress)> {
        let Body::Enum(variants) = &mut self.definitions.get_mut(definition)?.body else { return None };
        Some((&mut variants.get_mut(variant)?.content, self.progress.get_mut(definition)?.get_mut(variant)?))
    }
}

fn unknown_fields(names: &'static [&'static str]) -> Vec<Field> {
    names.iter().map(|name| Field { name, shape: Shape::Any }).collect()
}

/// A pass ended early. The reason does not matter, and would take code for each field of each type.
#[derive(Debug, thiserror::Error)]
#[error("the sample was refused")]
struct Refused;

impl serde::de::Error for Refused {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self
    }
}

/// Deserializer without input: it records the request in `seen` and returns a sample.
struct Probe<'t, 'a> {
    tracer: &'t mut Tracer<'a>,
    seen: &'t mut Shape,
}

impl Probe<'_, '_> {
    fn scalar<T>(self, name: &'static str, sample: Result<T, Refused>) -> Result<T, Refused> {
        *self.seen = Shape::Scalar(name);
        sample
    }
}

macro_rules! scalars {
    ($($method:ident, $visit:ident, $name:literal, $sample:expr;)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
            self.scalar($name, visitor.$visit($sample))
        })*
    };
}

impl<'de> Deserializer<'de> for Probe<'_, '_> {
    type Error = Refused;

    scalars! {
        deserialize_bool, visit_bool, "bool", true;
        deserialize_i8, visit_i8, "i8", 1;
        deserialize_i16, visit_i16, "i16", 1;
        deserialize_i32, visit_i32, "i32", 1;
        deserialize_i64, visit_i64, "i64", 1;
        deserialize_i128, visit_i128, "i128", 1;
        deserialize_u8, visit_u8, "u8", 1;
        deserialize_u16, visit_u16, "u16", 1;
        deserialize_u32, visit_u32, "u32", 1;
        deserialize_u64, visit_u64, "u64", 1;
        deserialize_u128, visit_u128, "u128", 1;
        deserialize_f32, visit_f32, "f32", 1.0;
        deserialize_f64, visit_f64, "f64", 1.0;
        deserialize_char, visit_char, "char", '1';
        deserialize_str, visit_str, "text", "1";
        deserialize_string, visit_str, "text", "1";
        deserialize_identifier, visit_str, "text", "1";
        deserialize_bytes, visit_bytes, "bytes", b"1";
        deserialize_byte_buf, visit_bytes, "bytes", b"1";
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        self.scalar("unit", visitor.visit_unit())
    }

    structs_without_names!();

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        visitor.visit_unit()
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        let mut inner = Shape::Any;
        let value = if self.tracer.recurses() {
            visitor.visit_none()
        } else {
            visitor.visit_some(Probe { tracer: &mut *self.tracer, seen: &mut inner })
        };
        *self.seen = Shape::Optional(Box::new(inner));
        value
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        let length = usize::from(!self.tracer.recurses());
        let mut elements = Elements::new(self.tracer, length);
        let value = visitor.visit_seq(&mut elements);
        let element = elements.seen.pop().unwrap_or(Shape::Any);
        *self.seen = Shape::List(Box::new(element));
        value
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Refused> {
        let mut elements = Elements::new(self.tracer, length);
        let value = visitor.visit_seq(&mut elements);
        elements.seen.resize(length, Shape::Any);
        *self.seen = Shape::Tuple(elements.seen);
        value
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Refused> {
        let mut entries = Entries {
            open: !self.tracer.recurses(),
            tracer: self.tracer,
            key: Shape::Any,
            value: Shape::Any,
        };
        let value = visitor.visit_map(&mut entries);
        *self.seen = Shape::Map(Box::new(entries.key), Box::new(entries.value));
        value
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        let definition = self.tracer.find_struct(name, names);
        *self.seen = Shape::Named(definition);
        let mut fields = Fields::new(self.tracer, Some(definition), names);
        let value = visitor.visit_map(&mut fields);
        fields.end_struct(definition, value.is_ok());
        value
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        let definition = self.tracer.find_enum(name, names);
        *self.seen = Shape::Named(definition);
        let mut visit = self.tracer.begin_variant(definition, names)?;
        let value =
            visitor.visit_enum(Chosen { tracer: self.tracer, name: visit.name, content: &mut visit.content });
        self.tracer.end_variant(visit, value.is_ok());
        value
    }

    /// Returns false like ciborium, so that types with two formats use the compact one.
    fn is_human_readable(&self) -> bool {
        false
    }
}

fn merge_fields(known: &mut [Field], seen: Vec<Shape>) {
    for (field, shape) in known.iter_mut().zip(seen) {
        merge(&mut field.shape, shape);
    }
}

fn merge_content(known: &mut Content, seen: Content) {
    match (known, seen) {
        (known @ Content::Unknown, seen) => *known = seen,
        (Content::Value(known), Content::Value(seen)) => merge(known, seen),
        (Content::Struct(known), Content::Struct(seen)) => {
            merge_fields(known, seen.into_iter().map(|field| field.shape).collect());
        }
        _ => {}
    }
}

/// Deserializes one value with `seed`, one level deeper.
fn descend<'de, S: DeserializeSeed<'de>>(
    tracer: &mut Tracer<'_>,
    seen: &mut Shape,
    seed: S,
) -> Result<S::Value, Refused> {
    if tracer.depth == DEPTH_MAX || tracer.steps == STEPS_MAX {
        return Err(Refused);
    }
    tracer.depth += 1;
    tracer.steps += 1;
    let value = seed.deserialize(Probe { tracer, seen });
    tracer.depth -= 1;
    value
}

/// Elements of an array.
struct Elements<'t, 'a> {
    tracer: &'t mut Tracer<'a>,
    length: usize,
    seen: Vec<Shape>,
}

impl<'t, 'a> Elements<'t, 'a> {
    fn new(tracer: &'t mut Tracer<'a>, length: usize) -> Self {
        Self { tracer, length, seen: Vec::new() }
    }
}

impl<'de> SeqAccess<'de> for &mut Elements<'_, '_> {
    type Error = Refused;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refused> {
        if self.seen.len() == self.length {
            return Ok(None);
        }
        let mut seen = Shape::Any;
        let value = descend(self.tracer, &mut seen, seed);
        self.seen.push(seen);
        value.map(Some)
    }
}

/// A map with one entry or none.
struct Entries<'t, 'a> {
    tracer: &'t mut Tracer<'a>,
    open: bool,
    key: Shape,
    value: Shape,
}

impl<'de> MapAccess<'de> for &mut Entries<'_, '_> {
    type Error = Refused;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refused> {
        if !std::mem::take(&mut self.open) {
            return Ok(None);
        }
        descend(self.tracer, &mut self.key, seed).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refused> {
        descend(self.tracer, &mut self.value, seed)
    }
}

/// Fields of a struct by name.
struct Fields<'t, 'a> {
    tracer: &'t mut Tracer<'a>,
    /// Definition of the struct; `None` for a variant of an enum.
    definition: Option<usize>,
    names: &'static [&'static str],
    seen: Vec<Shape>,
    next: usize,
    /// Field whose name was returned, while its value has not been requested.
    offered: Option<usize>,
}

impl<'t, 'a> Fields<'t, 'a> {
    fn new(tracer: &'t mut Tracer<'a>, definition: Option<usize>, names: &'static [&'static str]) -> Self {
        tracer.stack.extend(definition);
        Self { tracer, definition, names, seen: vec![Shape::Any; names.len()], next: 0, offered: None }
    }

    /// Returns the name of the next field.
    fn offer(&mut self) -> Option<&'static str> {
        let index = (self.next..self.names.len()).find(|&index| !self.is_alias(index))?;
        (self.next, self.offered) = (index + 1, Some(index));
        Some(self.names[index])
    }

    fn end_struct(self, definition: usize, is_made: bool) {
        self.tracer.stack.pop();
        if let Some(alias) = self.offered.filter(|_| !is_made) {
            self.tracer.aliases.push((definition, alias));
            self.tracer.news += 1;
        }
        if let Some(Definition { body: Body::Struct(known), .. }) =
            self.tracer.definitions.get_mut(definition)
        {
            merge_fields(known, self.seen);
        }
    }

    fn end_variant(self, content: &mut Content) {
        let mut fields = unknown_fields(self.names);
        merge_fields(&mut fields, self.seen);
        *content = Content::Struct(fields);
    }

    fn is_alias(&self, index: usize) -> bool {
        self.definition.is_some_and(|definition| self.tracer.aliases.contains(&(definition, index)))
    }
}

impl<'de> MapAccess<'de> for &mut Fields<'_, '_> {
    type Error = Refused;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Refused> {
        self.offer().map(|name| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Refused> {
        let index = self.offered.take().ok_or(Refused)?;
        descend(self.tracer, &mut self.seen[index], seed)
    }
}

/// Variant of an enum that is created in this pass.
struct Chosen<'t, 'a> {
    tracer: &'t mut Tracer<'a>,
    name: &'static str,
    content: &'t mut Content,
}

impl<'de> EnumAccess<'de> for Chosen<'_, '_> {
    type Error = Refused;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Refused> {
        let variant = seed.deserialize(StrDeserializer::<Refused>::new(self.name))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Chosen<'_, '_> {
    type Error = Refused;

    fn unit_variant(self) -> Result<(), Refused> {
        *self.content = Content::Unit;
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Refused> {
        let mut seen = Shape::Any;
        let value = descend(self.tracer, &mut seen, seed);
        *self.content = Content::Value(seen);
        value
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Refused> {
        let mut seen = Shape::Any;
        let value = Probe { tracer: self.tracer, seen: &mut seen }.deserialize_tuple(length, visitor);
        *self.content = Content::Value(seen);
        value
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Refused> {
        let mut fields = Fields::new(self.tracer, None, names);
        let value = visitor.visit_map(&mut fields);
        fields.end_variant(self.content);
        value
    }
}
