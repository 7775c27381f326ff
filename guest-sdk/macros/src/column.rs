//! `#[derive(Column)]` and `#[derive(Row)]`: the types of fields, and a row's list of fields.
//!
//! Guarantees that a derived type describes what serde's derived code writes: serde attributes
//! other than renames are rejected.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt;
use syn::{
    Attribute, Data, DeriveInput, Error, Expr, Fields, Ident, Lit, LitStr, Result, Type, UnOp,
};

pub(crate) fn column(input: &DeriveInput) -> Result<TokenStream> {
    let ty = match &input.data {
        Data::Struct(data) => {
            serde_option(&input.attrs, "rename")?;
            payload(&data.fields)?.ok_or_else(|| Error::new_spanned(input, "expected fields"))?
        }
        Data::Enum(data) => {
            let rule = serde_option(&input.attrs, "rename_all")?;
            let is_plain = data.variants.iter().all(|it| matches!(it.fields, Fields::Unit));
            let cases = data.variants.iter().map(|variant| {
                let name = name(&variant.ident, &variant.attrs, rule.as_ref())?;
                let payload = payload(&variant.fields)?.unwrap_or_else(|| text("null"));
                Ok(if is_plain { text(&name) } else { join(&format!("{name}:"), [payload], "") })
            });
            let (open, close) =
                if is_plain { ("{\"enum\":[", "]}") } else { ("{\"variant\":{", "}}") };
            join(open, cases.collect::<Result<Vec<_>>>()?, close)
        }
        Data::Union(_) => return Err(Error::new_spanned(input, "a union cannot be stored")),
    };
    let ident = &input.ident;
    Ok(quote! {
        impl ::aspen_guest::table::Column for #ident {
            const TYPE: ::aspen_guest::table::Json = #ty;
        }
    })
}

pub(crate) fn row(input: &DeriveInput) -> Result<TokenStream> {
    let (ident, fields) = (&input.ident, named_fields(input)?);
    let mut described = vec![];
    for (name, field) in &fields {
        let mut close = "}".to_string();
        for attribute in field.attrs.iter().filter(|it| it.path().is_ident("column")) {
            attribute.parse_nested_meta(|option| {
                let entry = if option.path.is_ident("default") {
                    format!("\"default\":{}", literal(&option.value()?.parse()?)?)
                } else if option.path.is_ident("renamed_from") {
                    let name: LitStr = option.value()?.parse()?;
                    format!("\"renamed_from\":[{}]", quoted(&name.value()))
                } else {
                    return Err(
                        option.error("expected `default = VALUE` or `renamed_from = \"NAME\"`")
                    );
                };
                close = format!(",{entry}{close}");
                Ok(())
            })?;
        }
        let open = format!("{{\"name\":\"{}\",\"type\":", name.unraw());
        described.push(join(&open, [type_of(&field.ty)], &close));
    }
    let names: Vec<_> = fields.iter().map(|(name, _)| name).collect();
    let (described, count) = (join("[", described, "]"), names.len());
    Ok(quote! {
        impl ::aspen_guest::table::Row for #ident {
            const FIELDS: ::aspen_guest::table::Json = #described;

            fn encode(&self, out: ::aspen_guest::table::Encoder) -> ::aspen_guest::table::Encoder {
                out.array(#count) #(.value(&self.#names))*
            }

            fn decode(input: &mut ::aspen_guest::table::Decoder<'_>) -> Self {
                input.array();
                Self { #(#names: input.value()),* }
            }
        }
    })
}

pub(crate) fn named_fields(input: &DeriveInput) -> Result<Vec<(&Ident, &syn::Field)>> {
    let fields = match &input.data {
        Data::Struct(data) => data.fields.iter().map(|it| Some((it.ident.as_ref()?, it))).collect(),
        _ => None,
    };
    fields.ok_or_else(|| Error::new_spanned(&input.ident, "expected a struct with named fields"))
}

/// Returns the constant for `open`, the parts separated by commas, and `close`.
pub(crate) fn join(
    open: &str,
    parts: impl IntoIterator<Item = TokenStream>,
    close: &str,
) -> TokenStream {
    let parts = parts.into_iter();
    quote!(::aspen_guest::table::Json(#open, &[#(#parts),*], #close))
}

fn text(text: &str) -> TokenStream {
    join(text, [], "")
}

fn type_of(ty: &Type) -> TokenStream {
    quote!(<#ty as ::aspen_guest::table::Column>::TYPE)
}

fn payload(fields: &Fields) -> Result<Option<TokenStream>> {
    let parts = fields.iter().map(|field| match &field.ident {
        Some(ident) => {
            Ok(join(&(name(ident, &field.attrs, None)? + ":"), [type_of(&field.ty)], ""))
        }
        None => serde_option(&field.attrs, "rename").map(|_| type_of(&field.ty)),
    });
    let mut parts = parts.collect::<Result<Vec<_>>>()?;
    Ok(match fields {
        Fields::Named(_) => Some(join("{\"record\":{", parts, "}}")),
        Fields::Unnamed(_) if parts.len() != 1 => Some(join("{\"tuple\":[", parts, "]}")),
        _ => parts.pop(),
    })
}

/// Returns serde's name for a field or variant, as a JSON string.
fn name(ident: &Ident, attributes: &[Attribute], rule: Option<&LitStr>) -> Result<String> {
    if let Some(name) = serde_option(attributes, "rename")? {
        return Ok(quoted(&name.value()));
    }
    let name = ident.unraw().to_string();
    let separator = match rule.map(LitStr::value).as_deref() {
        None => return Ok(quoted(&name)),
        Some("lowercase") => "",
        Some("snake_case") => "_",
        Some(_) => {
            return Err(Error::new_spanned(rule, "expected \"lowercase\" or \"snake_case\""));
        }
    };
    let letters = name.char_indices().map(|(at, letter)| {
        let separator = if at > 0 && letter.is_uppercase() { separator } else { "" };
        format!("{separator}{}", letter.to_ascii_lowercase())
    });
    Ok(quoted(&letters.collect::<String>()))
}

/// Returns the value of the only serde option that is allowed here.
fn serde_option(attributes: &[Attribute], allowed: &str) -> Result<Option<LitStr>> {
    let mut value = None;
    for attribute in attributes.iter().filter(|it| it.path().is_ident("serde")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident(allowed) {
                return Err(option.error(format!("a column supports only `{allowed}` here")));
            }
            value = Some(option.value()?.parse()?);
            Ok(())
        })?;
    }
    Ok(value)
}

fn literal(expression: &Expr) -> Result<String> {
    let json = match expression {
        Expr::Lit(it) => match &it.lit {
            Lit::Str(text) => Some(quoted(&text.value())),
            Lit::Int(number) => Some(number.base10_digits().into()),
            Lit::Float(number) => Some(format!("{:?}", number.base10_parse::<f64>()?)),
            Lit::Bool(it) => Some(it.value.to_string()),
            _ => None,
        },
        Expr::Unary(it) if matches!(it.op, UnOp::Neg(_)) => {
            Some(format!("-{}", literal(&it.expr)?))
        }
        Expr::Array(it) if it.elems.is_empty() => Some("[]".into()),
        Expr::Block(it) if it.block.stmts.is_empty() => Some("{}".into()),
        _ => None,
    };
    let expected = "expected a number, a boolean, a string, a variant's name in quotes, [] or {}";
    json.ok_or_else(|| Error::new_spanned(expression, expected))
}

pub(crate) fn quoted(text: &str) -> String {
    let escape = |letter: char| match letter {
        '"' | '\\' | '\0'..' ' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.into(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
