//! [`Shape`]: a Rust type in an exported signature, and its conversion to the generated bindings.
//!
//! Guarantees that conversions move strings and bytes without copying them. Out of scope: reading
//! types and writing their WIT (`types.rs`).

use heck::{ToSnakeCase, ToUpperCamelCase};
use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Ident, Member};

/// A type that has a WIT equivalent.
#[derive(Clone)]
pub(crate) enum Shape {
    /// A primitive, by its Rust name.
    Primitive(String),
    Bytes,
    /// A type of `aspen:function/types`, by its WIT name.
    Known(&'static str),
    /// A list, set or map, and its element.
    List(Box<Shape>, Collection),
    Option(Box<Shape>),
    Result(Box<Shape>, Box<Shape>),
    /// A tuple, or `()`.
    Tuple(Vec<Shape>),
    Struct(Body),
    /// An enum's Rust name, WIT name and variants.
    Enum(Ident, String, Vec<Body>),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Collection {
    Vec,
    Other,
}

/// A struct or an enum's variant.
#[derive(Clone)]
pub(crate) struct Body {
    pub ident: Ident,
    /// The label of a variant's case in WIT.
    pub label: String,
    /// The name of the WIT record, if the fields have names.
    pub record: Option<String>,
    pub fields: Vec<(Member, Shape)>,
    /// The precision and the scale that each field declares.
    pub digits: Vec<Option<(u8, u8)>>,
}

/// The direction of a conversion.
#[derive(Clone, Copy)]
pub(crate) enum Toward {
    User,
    Bindings,
}

impl Shape {
    /// Returns the type that `wit-bindgen` uses.
    pub(crate) fn binding(&self) -> TokenStream {
        let generic = |path: TokenStream, arguments: &[&Shape]| {
            let arguments = arguments.iter().map(|it| it.binding());
            quote!(::std::#path<#(#arguments),*>)
        };
        match self {
            Self::Primitive(name) => {
                let name = format_ident!("{name}");
                quote!(#name)
            }
            Self::Known(name) => named(name),
            Self::Bytes => quote!(::std::vec::Vec<u8>),
            Self::List(inner, _) => generic(quote!(vec::Vec), &[inner]),
            Self::Option(inner) => generic(quote!(option::Option), &[inner]),
            Self::Result(ok, err) => generic(quote!(result::Result), &[ok, err]),
            Self::Tuple(parts) => {
                let parts = parts.iter().map(Self::binding);
                quote!((#(#parts,)*))
            }
            Self::Struct(Body { record: Some(name), .. }) | Self::Enum(_, name, _) => named(name),
            Self::Struct(body) => body.unnamed().binding(),
        }
    }

    /// Returns an expression that converts the variable `value`.
    pub(crate) fn convert(&self, value: &Ident, toward: Toward) -> TokenStream {
        let it = format_ident!("__it");
        let closure = |shape: &Shape| {
            let converted = shape.convert(&it, toward);
            quote!(|#it| #converted)
        };
        match (self, toward) {
            (Self::Primitive(_), _) => quote!(#value),
            (Self::List(inner, Collection::Vec), _) if matches!(**inner, Self::Primitive(_)) => {
                quote!(#value)
            }
            (Self::Known(name), _) => convert_known(name, value, toward),
            (Self::Bytes, Toward::User) => quote!(::aspen_guest::table::Bytes(#value)),
            (Self::Bytes, Toward::Bindings) => quote!(#value.0),
            (Self::List(inner, collection), _) => {
                let inner = closure(inner);
                // The type cannot be inferred if the function borrows a slice.
                let ty = (*collection == Collection::Vec).then(|| quote!(::<::std::vec::Vec<_>>));
                quote!(#value.into_iter().map(#inner).collect #ty())
            }
            (Self::Option(inner), _) => {
                let inner = closure(inner);
                quote!(#value.map(#inner))
            }
            (Self::Result(ok, err), _) => {
                let (ok, err) = (closure(ok), closure(err));
                quote!(#value.map(#ok).map_err(#err))
            }
            (Self::Tuple(parts), _) => {
                let (names, values) = convert_all(parts, toward);
                quote!(match #value { (#(#names,)*) => (#(#values,)*) })
            }
            (Self::Struct(body), _) => {
                let arm = body.arm(None, toward);
                quote!(match #value { #arm })
            }
            (Self::Enum(ident, name, cases), _) => {
                let arms = cases.iter().map(|case| case.arm(Some((ident, name)), toward));
                quote!(match #value { #(#arms,)* })
            }
        }
    }
}

impl Body {
    /// Returns the type of unnamed fields: the only field's type, or else a tuple.
    pub(crate) fn unnamed(&self) -> Shape {
        match &self.fields[..] {
            [(_, only)] => only.clone(),
            fields => Shape::Tuple(fields.iter().map(|(_, shape)| shape.clone()).collect()),
        }
    }

    /// Returns the match arm that converts a struct, or a variant of the enum `parent`.
    fn arm(&self, parent: Option<(&Ident, &String)>, toward: Toward) -> TokenStream {
        let (names, values) = convert_all(self.fields.iter().map(|(_, shape)| shape), toward);
        let (user, bound) = match toward {
            Toward::User => (values, names),
            Toward::Bindings => (names, values),
        };
        let (ident, members) = (&self.ident, self.fields.iter().map(|(member, _)| member));
        let fields = members.clone().filter_map(|member| match member {
            Member::Named(name) => Some(snake(name)),
            Member::Unnamed(_) => None,
        });
        let mut bound = match (self.record.as_deref().map(named), &bound[..]) {
            (Some(record), _) => quote!(#record { #(#fields: #bound),* }),
            (None, [only]) => only.clone(),
            (None, _) => quote!((#(#bound),*)),
        };
        let mut user = quote!(#ident { #(#members: #user),* });
        if let Some((parent, name)) = parent {
            let case = format_ident!("{}", self.label.to_upper_camel_case());
            let (name, payload) =
                (named(name), (!self.fields.is_empty()).then(|| quote!((#bound))));
            (user, bound) = (quote!(#parent::#user), quote!(#name::#case #payload));
        }
        match toward {
            Toward::User => quote!(#bound => #user),
            Toward::Bindings => quote!(#user => #bound),
        }
    }
}

/// Converts a decimal, a date, a timestamp or a UUID. The host has checked the arguments.
fn convert_known(name: &str, value: &Ident, toward: Toward) -> TokenStream {
    let record = named(name);
    let text = format_ident!("{name}_text");
    let scalar = quote!(::aspen_guest::scalar);
    match (name, toward) {
        ("timestamp", Toward::User) => quote!(#scalar::from_micros(#value.unix_micros).unwrap()),
        ("timestamp", Toward::Bindings) => quote!(#record {
            unix_micros: #scalar::to_micros(#value).unwrap_or_else(|it| panic!("result: {it}")),
        }),
        ("date", Toward::User) => quote!(#scalar::date_of(&#value.date_text).unwrap()),
        (_, Toward::User) => quote!(#value.#text.parse().unwrap()),
        (_, Toward::Bindings) => quote!(#record { #text: #value.to_string() }),
    }
}

/// Returns a variable for each shape, and the expressions that convert these variables.
pub(crate) fn convert_all<'a>(
    shapes: impl IntoIterator<Item = &'a Shape>,
    toward: Toward,
) -> (Vec<TokenStream>, Vec<TokenStream>) {
    let convert = |(at, shape): (usize, &Shape)| {
        let name = format_ident!("__part{at}");
        (quote!(#name), shape.convert(&name, toward))
    };
    shapes.into_iter().enumerate().map(convert).unzip()
}

/// Returns the name that `wit-bindgen` gives to a function or a field.
pub(crate) fn snake(ident: &Ident) -> Ident {
    let name = format_ident!("{}", ident).to_string().to_snake_case();
    syn::parse_str(&name).unwrap_or_else(|_| format_ident!("{name}_"))
}

/// Returns the path of the type that `wit-bindgen` generates for a WIT name.
fn named(wit: &str) -> TokenStream {
    // `Guest` is the name of the generated trait.
    let name =
        format_ident!("{}{}", wit.to_upper_camel_case(), if wit == "guest" { "_" } else { "" });
    quote!(aspen_bindings::#name)
}
