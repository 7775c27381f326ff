//! `#[derive(Table)]`: a table's schema, its typed accessors and its migration export.

use heck::ToSnakeCase;
use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::parse::ParseStream;
use syn::{
    Attribute, DeriveInput, Error, GenericArgument, Ident, LitInt, LitStr, PathArguments, Result,
    Token, Type, parenthesized, token,
};

use crate::column::{join, named_fields, quoted, row};

/// The options of `#[table(...)]`.
struct Options {
    name: String,
    /// The tag, followed by the rest of the primary key.
    key: Vec<Ident>,
    is_replicated: bool,
    version: u32,
    from: Option<Type>,
}

/// One `#[index]`, `#[unique]`, `#[count]` or `#[sum]`.
struct Index {
    kind: &'static str,
    name: Ident,
    /// The fields, each with true if it is descending.
    fields: Vec<(Ident, bool)>,
    is_global: bool,
    is_table_wide: bool,
    summed: Option<Ident>,
}

pub(crate) fn table(input: &DeriveInput) -> Result<TokenStream> {
    let (ident, row, options) = (&input.ident, row(input)?, Options::parse(input)?);
    let indexes = input.attrs.iter().filter_map(|attribute| {
        let mut kinds = ["index", "unique", "count", "sum"].into_iter();
        Some(Index::parse(kinds.find(|kind| attribute.path().is_ident(kind))?, attribute))
    });
    let indexes = indexes.collect::<Result<Vec<_>>>()?;
    let (schema, accessors) = (schema(&options, &indexes), accessors(input, &options, &indexes)?);
    let Options { name, key, from, .. } = &options;
    let previous = from.as_ref().map_or(quote!(Self), ToTokens::to_token_stream);
    let migration = from.as_ref().map(|_| migration(ident, &options.export()));
    let handles = format_ident!("{ident}Fields__");
    let visibility = &input.vis;
    let (names, types): (Vec<_>, Vec<_>) =
        named_fields(input)?.into_iter().map(|(name, field)| (name, &field.ty)).unzip();
    let positions = 0..=u8::MAX;
    Ok(quote! {
        #[doc(hidden)]
        #[allow(dead_code, private_interfaces, missing_debug_implementations)]
        #visibility struct #handles {
            #(pub #names: ::aspen_guest::table::Field<#ident, #types>),*
        }

        #row
        #accessors
        #migration

        impl ::aspen_guest::table::Table for #ident {
            type Fields = #handles;

            const HANDLES: #handles = #handles {
                #(#names: ::aspen_guest::table::Field(#positions, |row| &row.#names)),*
            };
            const NAME: &'static str = #name;
            const SCHEMA: ::aspen_guest::table::Json = #schema;

            fn migrate(input: &mut ::aspen_guest::table::Decoder<'_>) -> Self {
                let previous = <#previous as ::aspen_guest::table::Row>::read_row(input);
                ::core::convert::From::from(previous)
            }

            fn remove(&self) -> bool {
                Self::delete(#(&self.#key),*)
            }
        }

        #[cfg(target_arch = "wasm32")]
        const _: () = {
            const JSON: ::aspen_guest::table::Json =
                <#ident as ::aspen_guest::table::Table>::SCHEMA;
            #[unsafe(link_section = "aspen:tables")]
            static SCHEMA: [u8; JSON.size()] = JSON.to_array();
        };
    })
}

impl Options {
    fn parse(input: &DeriveInput) -> Result<Self> {
        let name = input.ident.to_string().to_snake_case();
        let mut it = Self { name, key: vec![], is_replicated: false, version: 1, from: None };
        let mut tag = None;
        for attribute in input.attrs.iter().filter(|it| it.path().is_ident("table")) {
            attribute.parse_nested_meta(|option| {
                match &*option.path.require_ident()?.to_string() {
                    "name" => it.name = option.value()?.parse::<LitStr>()?.value(),
                    "tag" => tag = Some(option.value()?.parse()?),
                    "key" => it.key = one_or_many(&option, |input| input.parse())?,
                    "replicated" => it.is_replicated = true,
                    "version" => it.version = option.value()?.parse::<LitInt>()?.base10_parse()?,
                    "from" => it.from = Some(option.value()?.parse()?),
                    _ => {
                        return Err(
                            option.error("expected name, tag, key, replicated, version or from")
                        );
                    }
                }
                Ok(())
            })?;
        }
        let missing = || Error::new_spanned(&input.ident, "add #[table(tag = FIELD, key = FIELD)]");
        let first = it.key.first().filter(|_| it.is_replicated).cloned();
        let tag = tag.or(first).ok_or_else(missing)?;
        it.key.retain(|field| *field != tag);
        it.key.insert(0, tag);
        Ok(it)
    }

    /// Returns the name of the migration's export. Unlike the table's name, hexadecimal digits are
    /// always valid in WIT.
    fn export(&self) -> String {
        let hash = self.name.bytes().fold(0u64, |it, byte| it.wrapping_mul(131) ^ u64::from(byte));
        format!("aspen-migrate-t{hash:x}")
    }
}

impl Index {
    fn parse(kind: &'static str, attribute: &Attribute) -> Result<Self> {
        let mut named = None;
        let mut is_global = false;
        let mut is_table_wide = false;
        let mut summed = None;
        attribute.parse_nested_meta(|option| {
            let word = option.path.require_ident()?;
            match &*word.to_string() {
                _ if named.is_none() => {
                    named = Some((word.clone(), one_or_many(&option, ordered)?))
                }
                "global" => is_global = true,
                "table_wide" => is_table_wide = true,
                "of" if kind == "sum" => summed = Some(option.value()?.parse()?),
                _ => {
                    let message =
                        "expected `global` or `table_wide`; write several fields as (a, b)";
                    return Err(option.error(message));
                }
            }
            Ok(())
        })?;
        let error = |message| Error::new_spanned(attribute, message);
        let (name, fields) = named.ok_or_else(|| error("expected `NAME = FIELDS`"))?;
        if kind == "sum" && summed.is_none() {
            return Err(error("expected `of = FIELD`"));
        }
        Ok(Self { kind, name, fields, is_global, is_table_wide, summed })
    }

    fn json(&self) -> String {
        let sum = |field: &Ident| format!("{{\"sum\":\"{}\"}}", field.unraw());
        format!(
            r#"{{"name":"{}","kind":{},"fields":{},"descending":{},"global":{}{}}}"#,
            self.name.unraw(),
            self.summed.as_ref().map_or(quoted(self.kind), sum),
            names(self.fields.iter().map(|(field, _)| field)),
            names(self.fields.iter().filter(|(_, descends)| *descends).map(|(field, _)| field)),
            self.is_global,
            if self.is_table_wide { r#","table_wide":true"# } else { "" }
        )
    }
}

/// Parses `= a`, `= (a, b)`, or nothing.
fn one_or_many<T>(option: &ParseNestedMeta, one: fn(ParseStream) -> Result<T>) -> Result<Vec<T>> {
    if !option.input.peek(Token![=]) {
        return Ok(vec![]);
    }
    let input = option.value()?;
    if !input.peek(token::Paren) {
        return Ok(vec![one(input)?]);
    }
    let inside;
    parenthesized!(inside in input);
    Ok(inside.parse_terminated(one, Token![,])?.into_iter().collect())
}

/// Parses `field` or `desc(field)`.
fn ordered(input: ParseStream) -> Result<(Ident, bool)> {
    let word: Ident = input.parse()?;
    if word != "desc" || !input.peek(token::Paren) {
        return Ok((word, false));
    }
    let inside;
    parenthesized!(inside in input);
    Ok((inside.parse()?, true))
}

fn names<'a>(fields: impl Iterator<Item = &'a Ident>) -> String {
    format!("{:?}", fields.map(|field| field.unraw().to_string()).collect::<Vec<_>>())
}

fn schema(options: &Options, indexes: &[Index]) -> TokenStream {
    let open = format!(
        r#"{{"name":{},"version":{},"key":{},{}"indexes":[{}],"fields":"#,
        quoted(&options.name),
        options.version,
        names(options.key.iter()),
        if options.is_replicated { r#""replicated":true,"# } else { "" },
        indexes.iter().map(Index::json).collect::<Vec<_>>().join(",")
    );
    let fields = |ty: &dyn ToTokens| quote!(<#ty as ::aspen_guest::table::Row>::FIELDS);
    let previous = format!(r#""previous":{{"export":"{}","fields":"#, options.export());
    let previous = options.from.iter().map(|from| join(&previous, [fields(from)], "}"));
    join(&open, [fields(&quote!(Self))].into_iter().chain(previous), "}\n")
}

fn accessors(input: &DeriveInput, options: &Options, indexes: &[Index]) -> Result<TokenStream> {
    let (ident, key, sdk) = (&input.ident, &options.key, quote!(::aspen_guest::table));
    let types = key.iter().map(|field| required_type(input, field)).collect::<Result<Vec<_>>>()?;
    let mut selectors = vec![selector(input, None, &Vec::from_iter(key))?];
    for index in indexes {
        let is_local = !index.is_global || index.fields.is_empty();
        let tag = key.first().filter(|_| is_local && !index.is_table_wide);
        let fields = tag.into_iter().chain(index.fields.iter().map(|(field, _)| field));
        selectors.push(selector(input, Some(index), &Vec::from_iter(fields))?);
    }
    let (tag, tag_type, count) = (&key[0], &types[0], key.len());
    Ok(quote! {
        #[allow(dead_code, private_bounds, private_interfaces, clippy::too_many_arguments)]
        impl #ident {
            /// Returns the row with this primary key.
            pub fn get(#(#key: impl #sdk::Argument<#types>),*) -> ::core::option::Option<Self> {
                #sdk::get(#sdk::Encoder::default().array(#count) #(.argument(#key))*)
            }

            /// Returns the row, if any, for each primary key.
            #[allow(unused_parens)]
            pub fn get_many(
                keys: impl IntoIterator<Item = (#(impl #sdk::Argument<#types>),*)>,
            ) -> ::std::vec::Vec<::core::option::Option<Self>> {
                Self::get_fields(keys, |_| #sdk::Whole)
            }

            /// Like `get_many`, but reads only some fields: `|it| (it.a, it.b)`.
            #[allow(unused_parens)]
            pub fn get_fields<Selected: #sdk::Projection<Self>>(
                keys: impl IntoIterator<Item = (#(impl #sdk::Argument<#types>),*)>,
                fields: impl FnOnce(<Self as #sdk::Table>::Fields) -> Selected,
            ) -> ::std::vec::Vec<::core::option::Option<Selected::Output>> {
                #sdk::get_many(
                    keys,
                    |(#(#key),*), __out| _ = __out.array(#count) #(.argument(#key))*,
                    fields(<Self as #sdk::Table>::HANDLES),
                )
            }

            /// Sets some fields of the row with this primary key, without reading it:
            /// `|it| [it.a.set(1), it.b.set(2)]`. Fails with `NotFound` if there is no such row.
            pub fn patch<Changes: IntoIterator<Item = #sdk::Change<Self>>>(
                #(#key: impl #sdk::Argument<#types>,)*
                __changes: impl FnOnce(<Self as #sdk::Table>::Fields) -> Changes,
            ) -> ::core::result::Result<(), #sdk::TableError> {
                #sdk::patch(
                    #sdk::Encoder::default().array(#count) #(.argument(#key))*,
                    __changes(<Self as #sdk::Table>::HANDLES),
                )
            }

            /// Deletes the row with this primary key. Returns true if it existed.
            pub fn delete(#(#key: impl #sdk::Argument<#types>),*) -> bool {
                #sdk::delete::<Self>(#sdk::Encoder::default().array(#count) #(.argument(#key))*)
            }

            /// Returns the next number of the tag's sequence: 1, 2, 3, ...
            pub fn next_id(
                #tag: impl #sdk::Argument<#tag_type>,
            ) -> ::core::result::Result<u64, #sdk::TableError> {
                #sdk::next_id::<Self>(#sdk::Encoder::default().array(1).argument(#tag))
            }

            #(#selectors)*
        }
    })
}

/// Generates the functions that start a selection. Its type lists the fields that have no value.
fn selector(input: &DeriveInput, index: Option<&Index>, fields: &[&Ident]) -> Result<TokenStream> {
    let sdk = quote!(::aspen_guest::table);
    let function = index.map_or(format_ident!("scan"), |index| index.name.clone());
    let name = index.map(|index| index.name.unraw().to_string());
    let item = match index {
        Some(Index { summed: Some(summed), .. }) => {
            let summed = required_type(input, summed)?;
            let key = group_key(input, fields)?;
            quote!(#sdk::Groups<Self, #summed, #key>)
        }
        Some(Index { kind: "count", .. }) => {
            let key = group_key(input, fields)?;
            quote!(#sdk::Groups<Self, (), #key>)
        }
        _ => quote!(Self),
    };
    let doc = format!("Selects by `{}`.", names(fields.iter().copied()));

    let mut functions = quote!();
    if let Some(index) = index.filter(|index| index.is_global || index.is_table_wide) {
        let all = nested_types(input, fields)?;
        let function = match index.is_table_wide {
            true => function.clone(),
            false => format_ident!("{function}_all"),
        };
        functions = quote! {
            #[doc = #doc]
            pub fn #function() -> #sdk::Select<#item, #all> {
                #sdk::Select::all(#name)
            }
        };
        if index.is_table_wide {
            return Ok(functions);
        }
    }
    let first = fields[0];
    let first_type = selected_type(input, first)?;
    let rest = nested_types(input, &fields[1..])?;
    let name = name.map_or(quote!(None), |name| quote!(Some(#name)));
    Ok(quote! {
        #functions

        #[doc = #doc]
        pub fn #function(#first: impl #sdk::Argument<#first_type>) -> #sdk::Select<#item, #rest> {
            #sdk::Select::new(#name, #first)
        }
    })
}

/// Returns the types by which these fields are selected, as `(A, (B, ()))`.
fn nested_types(input: &DeriveInput, fields: &[&Ident]) -> Result<TokenStream> {
    let mut nested = quote!(());
    for field in fields.iter().rev() {
        let ty = selected_type(input, field)?;
        nested = quote!((#ty, #nested));
    }
    Ok(nested)
}

/// Returns the tuple that identifies a group with these fields.
fn group_key(input: &DeriveInput, fields: &[&Ident]) -> Result<TokenStream> {
    let mut types = vec![];
    for name in fields {
        let ty = field_type(input, name)?;
        types.push(element_of(argument_of(ty, "Option").unwrap_or(ty)).unwrap_or(ty));
    }
    Ok(if types.is_empty() { quote!([u8; 0]) } else { quote!((#(#types,)*)) })
}

/// Returns the type of the values that select by a field: for a list, that of its elements.
fn selected_type<'a>(input: &'a DeriveInput, name: &Ident) -> Result<&'a Type> {
    let ty = required_type(input, name)?;
    Ok(element_of(ty).unwrap_or(ty))
}

/// Returns the type of a field, without an enclosing `Option`.
fn required_type<'a>(input: &'a DeriveInput, name: &Ident) -> Result<&'a Type> {
    let ty = field_type(input, name)?;
    Ok(argument_of(ty, "Option").unwrap_or(ty))
}

fn field_type<'a>(input: &'a DeriveInput, name: &Ident) -> Result<&'a Type> {
    let field = named_fields(input)?.into_iter().find(|(field, _)| *field == name);
    Ok(&field.ok_or_else(|| Error::new_spanned(name, "the struct has no such field"))?.1.ty)
}

/// Returns the type of a list's elements. A `Vec<u8>` is a byte string instead.
fn element_of(ty: &Type) -> Option<&Type> {
    let element = argument_of(ty, "Vec")?;
    let is_byte = matches!(element, Type::Path(path) if path.path.is_ident("u8"));
    (!is_byte).then_some(element)
}

/// Returns `T` if the type is `generic<T>`.
fn argument_of<'a>(ty: &'a Type, generic: &str) -> Option<&'a Type> {
    if let Type::Path(path) = ty
        && let Some(last) = path.path.segments.last().filter(|last| last.ident == generic)
        && let PathArguments::AngleBracketed(inner) = &last.arguments
        && let Some(GenericArgument::Type(argument)) = inner.args.first()
    {
        return Some(argument);
    }
    None
}

/// Generates the export through which an upload migrates rows. The component encoder merges its
/// world into the function's own.
fn migration(table: &Ident, export: &str) -> TokenStream {
    let function = format_ident!("{}", export.replace('-', "_"));
    let world = format!(
        "package aspen:{export}; world {export} {{ \
         export {export}: func(rows: list<u8>) -> result<list<u8>, string>; }}"
    );
    quote! {
        #[cfg(target_arch = "wasm32")]
        #[allow(unsafe_code)]
        mod #function {
            ::aspen_guest::wit_bindgen::generate!({
                inline: #world,
                path: [],
                runtime_path: "aspen_guest::wit_bindgen::rt",
                export_prefix: "cm32p2||",
            });

            struct Migration;

            impl Guest for Migration {
                fn #function(rows: Vec<u8>) -> Result<Vec<u8>, String> {
                    Ok(::aspen_guest::table::migrate::<super::#table>(&rows))
                }
            }

            export!(Migration);
        }
    }
}
