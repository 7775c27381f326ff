//! The macros of `aspen_guest`, where they are documented.
//!
//! Each derive generates a piece of a schema's JSON as a constant, so that the compiler can place
//! the schema in a custom section. Out of scope: validating the schema, which `aspen build` does.

use proc_macro::TokenStream;
use syn::{DeriveInput, parse_macro_input};

mod column;
mod table;
mod shape;
mod types;
mod component;

#[proc_macro_attribute]
pub fn component(options: TokenStream, module: TokenStream) -> TokenStream {
    parse_macro_input!(options as syn::parse::Nothing);
    component::component(parse_macro_input!(module)).into()
}

#[proc_macro_derive(Table, attributes(table, index, unique, count, sum, column))]
pub fn derive_table(input: TokenStream) -> TokenStream {
    expand(input, table::table)
}

#[proc_macro_derive(Row, attributes(column))]
pub fn derive_row(input: TokenStream) -> TokenStream {
    expand(input, column::row)
}

#[proc_macro_derive(Column, attributes(column))]
pub fn derive_column(input: TokenStream) -> TokenStream {
    expand(input, column::column)
}

/// Implements `Column` for the flags that `wit-bindgen` generates, given as `enum Name { FLAG, }`.
#[doc(hidden)]
#[proc_macro]
pub fn flags_column(input: TokenStream) -> TokenStream {
    column::flags(&parse_macro_input!(input)).into()
}

fn expand(
    input: TokenStream,
    derive: fn(&DeriveInput) -> syn::Result<proc_macro2::TokenStream>,
) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    let output = match input.generics.params.first() {
        Some(param) => Err(syn::Error::new_spanned(param, "a stored type cannot be generic")),
        None => derive(&input),
    };
    output.unwrap_or_else(syn::Error::into_compile_error).into()
}
