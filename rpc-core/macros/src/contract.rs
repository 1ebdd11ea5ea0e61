//! Parses a service trait into a type that can only represent valid services.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{
    Attribute, Error, FnArg, GenericArgument, Item, ItemTrait, Pat, PatType, PathArguments, Receiver,
    ReceiverKind, Result, ReturnType, Safety, Signature, TraitItem, TraitItemFn, Type,
};

use crate::options::{Exclusive, MethodOptions, ServiceOptions};
use crate::text;

/// Maximum length of a tuple that serde supports.
const ARGUMENTS_MAX: usize = 16;

/// Trait whose methods can all be called from another process.
pub(crate) struct Contract {
    /// Path of the methods, if the user set one.
    pub(crate) name: Option<String>,
    /// Trait as written by the user, without its items.
    pub(crate) definition: ItemTrait,
    /// Methods in the order of the trait; at least one.
    pub(crate) methods: Vec<Method>,
}

/// One method of a service.
pub(crate) struct Method {
    /// Attributes to keep on the trait's method: all except `#[rpc]`.
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) signature: Signature,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) result: Type,
    /// Error type of the method.
    pub(crate) error: Type,
    /// Error type for the caller: `E` if the method returns a `CallError<E>`.
    pub(crate) own_error: Type,
    pub(crate) options: MethodOptions,
}

/// One argument that is sent.
pub(crate) struct Argument {
    pub(crate) name: Ident,
    pub(crate) kind: Type,
}

impl Contract {
    /// Parses `item`. The returned error contains all problems found.
    pub(crate) fn read(options: ServiceOptions, item: Item) -> Result<Self> {
        let Item::Trait(mut definition) = item else {
            return Err(Error::new_spanned(
                item,
                "a service is a trait: its methods are what peers may call",
            ));
        };
        let mut faults = Faults::default();
        if !definition.generics.params.is_empty() || definition.generics.where_clause.is_some() {
            faults.at(
                &definition.generics,
                "a service has no generics: a peer calls its methods by name alone",
            );
        }
        if let Some(token) = &definition.unsafety {
            faults.at(token, "a service is a safe trait: its caller is another process");
        }
        if definition.items.is_empty() {
            faults.at(&definition.ident, "a service has at least one method");
        }
        let mut methods = Vec::with_capacity(definition.items.len());
        for item in std::mem::take(&mut definition.items) {
            match item {
                TraitItem::Fn(function) => methods.extend(faults.keep(Method::read(function))),
                other => faults.at(&other, "a service has methods only"),
            }
        }
        check_names(&methods, options.name.as_deref(), &mut faults);
        faults.none().map(|()| Self { name: options.name, definition, methods })
    }
}

impl Method {
    /// Returns the signature as text, such as `(a: i64, b: i64) -> Result<i64, Never>`.
    pub(crate) fn signature_text(&self) -> String {
        let arguments =
            self.arguments.iter().map(|argument| format!("{}: {}", argument.name, text::of(&argument.kind)));
        let arguments: Vec<_> = arguments.collect();
        format!("({}) -> Result<{}, {}>", arguments.join(", "), text::of(&self.result), text::of(&self.error))
    }

    fn read(function: TraitItemFn) -> Result<Self> {
        let TraitItemFn { attrs: mut attributes, sig: signature, default, .. } = function;
        let mut faults = Faults::default();
        let options = faults.keep(MethodOptions::take(&mut attributes));
        check_head(&signature, &mut faults);
        if let Some(body) = default {
            faults.at(&body, "a service method has no body here: it runs where the trait is implemented");
        }

        let mut inputs = signature.inputs.iter();
        let receiver = inputs.next();
        if !matches!(receiver, Some(FnArg::Receiver(receiver)) if is_shared(receiver)) {
            let found: &dyn ToTokens = receiver.map_or(&signature.ident, |receiver| receiver);
            faults.at(found, "a service method takes `&self` first: many calls run at once");
        }
        let ctx = inputs.next();
        if !matches!(ctx, Some(FnArg::Typed(ctx)) if ends_with(&ctx.ty, "Ctx")) {
            let found: &dyn ToTokens = ctx.map_or(&signature.ident, |ctx| ctx);
            faults.at(found, "a service method takes `ctx: Ctx` after `&self`");
        }
        let arguments: Vec<_> = inputs.filter_map(|input| faults.keep(Argument::read(input))).collect();
        if let Some(excess) = arguments.get(ARGUMENTS_MAX) {
            faults.at(&excess.name, "a service method takes up to 16 arguments: put them into a struct");
        }
        let answer = faults.keep(answer_types(&signature));

        faults.none()?;
        let (Some(options), Some((result, error))) = (options, answer) else {
            unreachable!("what is missing was counted as a fault");
        };
        if let Some(Exclusive::By(key)) = &options.exclusive
            && !arguments.iter().any(|argument| argument.name == *key)
        {
            return Err(Error::new_spanned(key, "exclusive access is by an argument of the method"));
        }
        let own_error = inner_error(&error).unwrap_or_else(|| error.clone());
        Ok(Self { attributes, signature, arguments, result, error, own_error, options })
    }

    /// Returns whether the method is an `async fn`. A plain `fn` runs on the task of the peer.
    pub(crate) fn is_async(&self) -> bool {
        self.signature.asyncness.is_some()
    }

    /// Returns the name on the wire.
    pub(crate) fn name(&self) -> String {
        self.signature.ident.unraw().to_string()
    }

    /// Returns the `cfg` attributes, which also apply to the client's method and the entry in the table.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Attribute> {
        self.attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"))
    }

    /// Returns the doc attributes.
    pub(crate) fn docs(&self) -> impl Iterator<Item = &Attribute> {
        self.attributes.iter().filter(|attribute| attribute.path().is_ident("doc"))
    }
}

/// Checks that all methods have different names, and different ids on the wire.
fn check_names(methods: &[Method], service: Option<&str>, faults: &mut Faults) {
    let full_name = |method: &Method| match service {
        Some(service) => format!("{service}.{}", method.name()),
        None => method.name(),
    };
    let mut seen: BTreeMap<u32, (&Method, String)> = BTreeMap::new();
    for method in methods {
        // Methods with `cfg` attributes may be alternatives. The compiler checks those that remain.
        if method.conditions().next().is_some() {
            continue;
        }
        let name = full_name(method);
        match seen.entry(method_id(&name)) {
            Entry::Vacant(entry) => drop(entry.insert((method, name))),
            Entry::Occupied(entry) if entry.get().1 == name => {
                faults.at(&method.signature.ident, "this service has a method of this name already");
            }
            Entry::Occupied(entry) => {
                let other = &entry.get().1;
                let sentence = format!("`{name}` has the same id on the wire as `{other}`: rename one");
                faults.at(&method.signature.ident, &sentence);
            }
        }
    }
}

/// Returns the id of a method on the wire. Must match `rpc_core::rpc::MethodId::of`: FNV-1a with the two
/// highest bits cleared.
pub(crate) fn method_id(name: &str) -> u32 {
    let hash =
        name.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    hash & 0x3fff_ffff
}

/// Checks the modifiers and generics of a method.
fn check_head(signature: &Signature, faults: &mut Faults) {
    if let Some(token) = &signature.constness {
        faults.at(token, "a service method cannot be const");
    }
    if let Safety::Unsafe(token) = &signature.safety {
        faults.at(token, "a service method is safe: its caller is another process");
    }
    if let Some(token) = &signature.abi {
        faults.at(token, "a service method has no ABI of its own");
    }
    if !signature.generics.params.is_empty() {
        faults.at(&signature.generics, "a service method has no generics: the types of its body are fixed");
    }
    if let Some(clause) = &signature.generics.where_clause {
        faults.at(clause, "a service method has no where clause: the types of its body are fixed");
    }
    if signature.ident == "new" {
        faults.at(&signature.ident, "`new` makes the client: give this method another name");
    }
}

impl Argument {
    fn read(input: &FnArg) -> Result<Self> {
        let FnArg::Typed(PatType { attrs, pat, ty, .. }) = input else {
            return Err(Error::new_spanned(input, "`self` comes first"));
        };
        if let Some(attribute) = attrs.first() {
            return Err(Error::new_spanned(attribute, "an argument has no attributes: all of them travel"));
        }
        let name = match &**pat {
            Pat::Ident(name)
                if name.by_ref.is_none() && name.mutability.is_none() && name.subpat.is_none() =>
            {
                name.ident.clone()
            }
            pattern => {
                return Err(Error::new_spanned(pattern, "an argument has a plain name, not a pattern"));
            }
        };
        match &**ty {
            kind if borrows(kind.to_token_stream()) => {
                Err(Error::new_spanned(ty, "an argument travels: take it by value"))
            }
            Type::ImplTrait(_) => Err(Error::new_spanned(ty, "an argument travels: name its type")),
            kind => Ok(Self { name, kind: kind.clone() }),
        }
    }
}

/// Returns whether a type contains a reference or a lifetime.
fn borrows(kind: TokenStream) -> bool {
    kind.into_iter().any(|token| match token {
        TokenTree::Punct(punct) => matches!(punct.as_char(), '&' | '\''),
        TokenTree::Group(group) => borrows(group.stream()),
        _ => false,
    })
}

/// Returns whether the receiver is `&self`.
fn is_shared(receiver: &Receiver) -> bool {
    matches!(receiver.kind, ReceiverKind::Reference(_, None, None))
}

/// Returns whether `kind` is a path that ends in `name`.
fn ends_with(kind: &Type, name: &str) -> bool {
    matches!(kind, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == name))
}

/// Returns `T` and `E` of the method's `Result<T, E>`.
fn answer_types(signature: &Signature) -> Result<(Type, Type)> {
    const EXPECTED: &str =
        "a service method answers `Result<T, E>`; where nothing can fail, `E` is `rpc_core::rpc::Never`";
    let ReturnType::Type(_, answer) = &signature.output else {
        return Err(Error::new_spanned(&signature.ident, EXPECTED));
    };
    let unexpected = || Error::new_spanned(answer, EXPECTED);
    let Type::Path(path) = &**answer else { return Err(unexpected()) };
    let last = path.path.segments.last().filter(|last| last.ident == "Result").ok_or_else(unexpected)?;
    let PathArguments::AngleBracketed(types) = &last.arguments else { return Err(unexpected()) };
    let mut types = types.args.iter();
    match (types.next(), types.next(), types.next()) {
        (Some(GenericArgument::Type(result)), Some(GenericArgument::Type(error)), None) => {
            match [result, error].into_iter().find(|kind| borrows(kind.to_token_stream())) {
                Some(kind) => Err(Error::new_spanned(kind, "an answer travels: give it by value")),
                None => Ok((result.clone(), error.clone())),
            }
        }
        _ => Err(unexpected()),
    }
}

/// Returns `E` of `CallError<E>`.
fn inner_error(error: &Type) -> Option<Type> {
    let Type::Path(path) = error else { return None };
    let last = path.path.segments.last().filter(|last| last.ident == "CallError")?;
    let PathArguments::AngleBracketed(types) = &last.arguments else { return None };
    match types.args.first() {
        Some(GenericArgument::Type(inner)) if types.args.len() == 1 => Some(inner.clone()),
        _ => None,
    }
}

/// Collected errors, so that the user sees all of them at once.
#[derive(Default)]
struct Faults {
    first: Option<Error>,
}

impl Faults {
    fn at(&mut self, tokens: impl ToTokens, sentence: &str) {
        self.add(Error::new_spanned(tokens, sentence));
    }

    /// Returns the value, or adds the error and returns `None`.
    fn keep<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.add(error)).ok()
    }

    fn add(&mut self, error: Error) {
        match &mut self.first {
            Some(first) => first.combine(error),
            None => self.first = Some(error),
        }
    }

    fn none(self) -> Result<()> {
        self.first.map_or(Ok(()), Err)
    }
}
