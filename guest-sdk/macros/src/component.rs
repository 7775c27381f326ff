//! `#[component]`: derives a WIT world from a module's `#[export]` functions, and implements it.
//!
//! Guarantees that the functions and types stay as written, so native tests can use them. The WIT
//! is passed to `wit-bindgen` and stored in a custom section, from which `aspen build` takes the
//! routing directives as it does from hand-written WIT.

use proc_macro2::{Literal, TokenStream};
use quote::{format_ident, quote};
use syn::parse::ParseStream;
use syn::{
    Attribute, Error, FnArg, Ident, Item, ItemFn, ItemMod, LitStr, Member, Meta, Pat, Result,
    ReturnType, Token, Type, parse_quote,
};

use crate::column::Digits;
use crate::shape::{Shape, Toward, convert_all, snake};
use crate::types::{Types, escape, kebab, line, wit};

/// A parameter of an exported function.
struct Param {
    ident: Ident,
    shape: Shape,
    /// The `&` of a parameter that borrows its argument.
    borrow: Option<Token![&]>,
}

pub(crate) fn component(mut module: ItemMod) -> TokenStream {
    // The module is emitted even after an error, so that its uses cause no further errors.
    let generated = derive(&module).map_or_else(Error::into_compile_error, bindings);
    let Some((_, items)) = &mut module.content else { return generated };
    for item in items.iter_mut() {
        let Item::Fn(function) = item else { continue };
        for attribute in function.attrs.iter_mut().filter(|it| is_export(it)) {
            *attribute = parse_quote!(#[allow(dead_code)]);
        }
    }
    items.push(Item::Verbatim(generated));
    quote!(#module)
}

fn is_export(attribute: &Attribute) -> bool {
    attribute.path().is_ident("export")
}

/// Returns the module's WIT, and the methods that implement its world.
fn derive(module: &ItemMod) -> Result<(String, Vec<TokenStream>)> {
    let items = module.content.as_ref().map_or(&[][..], |(_, items)| items);
    let mut types = Types::new(items);
    let exports = items.iter().filter_map(|item| match item {
        Item::Fn(it) if it.attrs.iter().any(is_export) => Some(export(&mut types, it)),
        _ => None,
    });
    let (exports, methods): (Vec<_>, Vec<_>) = exports.collect::<Result<_>>()?;
    if exports.is_empty() {
        let message = "mark at least one function in this module with #[export]";
        return Err(Error::new_spanned(&module.ident, message));
    }
    let name = escape(&kebab(&module.ident));
    let body = Vec::from_iter(types.definitions.into_values().chain(exports)).join("\n");
    let world = line(0, &module.attrs, &format!("world {name} {{\n{body}}}"));
    Ok((format!("package component:{name};\n\n{world}"), methods))
}

fn bindings((world, methods): (String, Vec<TokenStream>)) -> TokenStream {
    let (size, bytes) = (world.len(), Literal::byte_string(world.as_bytes()));
    quote! {
        #[cfg(target_arch = "wasm32")]
        #[allow(clippy::all, unsafe_code)]
        mod aspen_bindings {
            ::aspen_guest::wit_bindgen::generate!({
                inline: #world,
                path: [],
                runtime_path: "aspen_guest::wit_bindgen::rt",
                export_prefix: "cm32p2||",
            });

            pub(super) struct AspenExports;

            export!(AspenExports);

            ::aspen_guest::seed_getrandom!();

            #[unsafe(link_section = "aspen:wit")]
            static WIT: [u8; #size] = *#bytes;
        }

        #[cfg(target_arch = "wasm32")]
        #[allow(clippy::all)]
        impl aspen_bindings::Guest for aspen_bindings::AspenExports {
            #(#methods)*
        }
    }
}

/// Returns a function's WIT, and the method that calls it.
fn export(types: &mut Types<'_>, function: &ItemFn) -> Result<(String, TokenStream)> {
    let (signature, ident) = (&function.sig, &function.sig.ident);
    if signature.asyncness.is_some() || !signature.generics.params.is_empty() {
        return Err(Error::new_spanned(ident, "an exported function cannot be async or generic"));
    }
    if let Some(cfg) = function.attrs.iter().find(|it| it.path().is_ident("cfg")) {
        return Err(Error::new_spanned(cfg, "an exported function cannot be conditional"));
    }
    let params = signature.inputs.iter().map(|it| param(types, it)).collect::<Result<Vec<_>>>()?;
    let result = match &signature.output {
        ReturnType::Default => Shape::Tuple(vec![]),
        ReturnType::Type(_, ty) => types.read(ty)?,
    };
    let list = params.iter().map(|it| format!("{}: {}", escape(&kebab(&it.ident)), wit(&it.shape)));
    let (name, list) = (escape(&kebab(ident)), Vec::from_iter(list).join(", "));
    let arrow = format!(" -> {}", wit(&result)).replace(" -> _", "");
    let text = format!("{}export {name}: func({list}){arrow};", directives(function, &params)?);

    let (names, values) = convert_all(params.iter().map(|it| &it.shape), Toward::User);
    let bound = params.iter().map(|it| it.shape.binding());
    let borrows = params.iter().map(|it| it.borrow);
    let (method, returned, output) = (snake(ident), format_ident!("__result"), result.binding());
    let converted = result.convert(&returned, Toward::Bindings);
    let method = quote! {
        fn #method(#(#names: #bound),*) -> #output {
            let #returned = self::#ident(#(#borrows #values),*);
            #converted
        }
    };
    Ok((line(4, &function.attrs, &text), method))
}

fn param(types: &mut Types<'_>, input: &FnArg) -> Result<Param> {
    let unnamed = || Err(Error::new_spanned(input, "expected a parameter such as `name: String`"));
    let FnArg::Typed(typed) = input else { return unnamed() };
    let Pat::Ident(pattern) = &*typed.pat else { return unnamed() };
    let (borrow, ty) = match &*typed.ty {
        Type::Reference(it) if it.mutability.is_none() => (Some(it.and_token), &*it.elem),
        ty => (None, ty),
    };
    let shape = match ty {
        Type::Path(it) if it.path.is_ident("str") => Shape::Primitive("String".into()),
        Type::Slice(syn::TypeSlice { elem, .. }) => types.value(&parse_quote!(Vec<#elem>))?,
        ty => types.value(ty)?,
    };
    Ok(Param { ident: pattern.ident.clone(), shape, borrow })
}

/// Translates the options of `#[export]` to lines of a WIT doc comment.
fn directives(function: &ItemFn, params: &[Param]) -> Result<String> {
    let mut lines = String::new();
    let attributes = function.attrs.iter().filter(|it| is_export(it));
    for attribute in attributes.filter(|it| !matches!(it.meta, Meta::Path(_))) {
        attribute.parse_nested_meta(|option| {
            let directive = match &*option.path.require_ident()?.to_string() {
                "tag" => format!("tag {}", tag(option.value()?, params)?),
                flag @ ("read_only" | "cross_shard") => flag.replace('_', "-"),
                _ => return Err(option.error("expected tag = PARAMETER, read_only or cross_shard")),
            };
            lines += &format!("/// @{directive}\n    ");
            Ok(())
        })?;
    }
    for Param { ident, shape, .. } in params {
        declare_digits(&kebab(ident), shape, None, &mut lines);
    }
    Ok(lines)
}

/// Adds a directive for each decimal in a parameter that has the digits of a `#[column]`.
fn declare_digits(path: &str, shape: &Shape, digits: Option<Digits>, lines: &mut String) {
    match shape {
        Shape::Known("decimal") => {
            if let Some((precision, scale)) = digits {
                *lines += &format!("/// @digits {path} {precision} {scale}\n    ");
            }
        }
        Shape::List(inner, _) | Shape::Option(inner) => declare_digits(path, inner, digits, lines),
        Shape::Result(ok, err) => {
            declare_digits(&format!("{path}.ok"), ok, digits, lines);
            declare_digits(&format!("{path}.err"), err, digits, lines);
        }
        Shape::Tuple(parts) => {
            for (position, part) in parts.iter().enumerate() {
                declare_digits(&format!("{path}.{position}"), part, digits, lines);
            }
        }
        Shape::Struct(body) => {
            for ((member, shape), own) in body.fields.iter().zip(&body.digits) {
                let path = match member {
                    Member::Named(name) => format!("{path}.{}", kebab(name)),
                    // A single field without a name stands for the whole type.
                    Member::Unnamed(_) if body.fields.len() == 1 => path.into(),
                    Member::Unnamed(position) => format!("{path}.{}", position.index),
                };
                declare_digits(&path, shape, own.or(digits), lines);
            }
        }
        Shape::Enum(_, _, cases) => {
            for case in cases {
                let payload = Shape::Struct(case.clone());
                declare_digits(&format!("{path}.{}", case.label), &payload, digits, lines);
            }
        }
        Shape::Primitive(_) | Shape::Bytes | Shape::Known(_) => {}
    }
}

/// Parses `"literal"`, `parameter` or `parameter.field`.
fn tag(input: ParseStream, params: &[Param]) -> Result<String> {
    if let Some(literal) = input.parse::<Option<LitStr>>()? {
        let tag = literal.value();
        if tag.is_empty() || tag.contains(|it: char| it == '}' || it.is_whitespace()) {
            return Err(Error::new_spanned(
                literal,
                "a tag cannot be empty or contain spaces or }",
            ));
        }
        return Ok(format!("\"{tag}\""));
    }
    let mut name: Ident = input.parse()?;
    let param = params.iter().find(|it| it.ident == name);
    let param = param.ok_or_else(|| Error::new_spanned(&name, "there is no such parameter"))?;
    let (mut shape, mut path) = (&param.shape, kebab(&name));
    while input.parse::<Option<Token![.]>>()?.is_some() {
        name = input.parse()?;
        let fields = if let Shape::Struct(body) = shape { &body.fields[..] } else { &[] };
        let field = fields.iter().find(|(it, _)| *it == Member::Named(name.clone()));
        shape = &field.ok_or_else(|| Error::new_spanned(&name, "there is no such field"))?.1;
        path = format!("{path}.{}", kebab(&name));
    }
    if !"string uuid s8 s16 s32 s64 u8 u16 u32 u64".split(' ').any(|it| it == wit(shape)) {
        return Err(Error::new_spanned(name, "a tag must be a string, an integer or a UUID"));
    }
    Ok(path)
}
