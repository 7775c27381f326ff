//! `#[derive(Column)]` and `#[derive(Row)]`: the types of fields, and a row's list of fields.
//!
//! Guarantees that cases and nested fields have the names that a client derives from their WIT, so
//! a value looks the same in a row and in a function's result.

use std::collections::BTreeMap;

use heck::{ToKebabCase, ToSnakeCase};
use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;
use syn::{Data, DeriveInput, Error, Expr, Fields, Ident, Lit, LitInt, LitStr, Result, UnOp};

/// The code for the fields of a struct or a variant.
struct Payload {
    /// The type in a schema, or `None` if there are no fields.
    ty: Option<TokenStream>,
    /// The fields in braces, as both a pattern and an expression.
    fields: TokenStream,
    encode: TokenStream,
    decode: TokenStream,
}

pub(crate) fn column(input: &DeriveInput) -> Result<TokenStream> {
    let sdk = quote!(::aspen_guest::table);
    let (ty, encode, decode) = match &input.data {
        Data::Struct(data) if let Some(exact) = exact_type(&data.fields) => exact,
        Data::Struct(data) => {
            let Payload { ty, fields, encode, decode } = payload(&data.fields)?;
            let ty = ty.ok_or_else(|| Error::new_spanned(input, "expected fields"))?;
            (ty, quote!(let Self #fields = self; #encode), quote!(#decode Self #fields))
        }
        Data::Enum(data) => {
            let is_plain = data.variants.iter().all(|it| it.fields.is_empty());
            let mut cases = vec![];
            let mut writers = vec![];
            let mut readers = vec![];
            for variant in &data.variants {
                let syn::Variant { ident, fields, .. } = variant;
                let Payload { ty, fields, encode, decode } = payload(fields)?;
                let name = case_name(variant)?;
                let has_payload = ty.is_some();
                writers.push(quote!(Self::#ident #fields => {
                    out.case(#name, #has_payload);
                    #encode
                }));
                readers.push(quote!(#name => { #decode Self::#ident #fields }));
                let ty = ty.unwrap_or_else(|| text("null"));
                let name = quoted(&name);
                cases.push(if is_plain { text(&name) } else { join(&(name + ":"), [ty], "") });
            }
            let (open, close) =
                if is_plain { ("{\"enum\":[", "]}") } else { ("{\"variant\":{", "}}") };
            let decode = quote!(match input.case() { #(#readers)* _ => #sdk::Decoder::mismatch() });
            (join(open, cases, close), quote!(match self { #(#writers)* }), decode)
        }
        Data::Union(_) => return Err(Error::new_spanned(input, "a union cannot be stored")),
    };
    Ok(implement(&input.ident, ty, encode, decode))
}

/// Returns the stored name of a variant: that in `#[column(name = "...")]`, or else its WIT name.
pub(crate) fn case_name(variant: &syn::Variant) -> Result<String> {
    let mut name = variant.ident.unraw().to_string().to_kebab_case();
    for attribute in variant.attrs.iter().filter(|attribute| attribute.path().is_ident("column")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("name") {
                return Err(option.error("expected name"));
            }
            name = option.value()?.parse::<LitStr>()?.value();
            Ok(())
        })?;
    }
    Ok(name)
}

pub(crate) fn flags(input: &syn::ItemEnum) -> TokenStream {
    let flags = input.variants.iter().map(|it| (it.ident.to_string().to_kebab_case(), &it.ident));
    let (names, flags): (Vec<_>, Vec<_>) = BTreeMap::from_iter(flags).into_iter().unzip();
    let ty = join("{\"flags\":[", names.iter().map(|name| text(&quoted(name))), "]}");
    let encode = quote! {
        out.array(self.iter_names().count());
        #(if self.contains(Self::#flags) { out.case(#names, false); })*
    };
    let decode = quote!((0..input.length()).map(|_| match input.case() {
        #(#names => Self::#flags,)*
        _ => ::aspen_guest::table::Decoder::mismatch(),
    }).collect());
    implement(&input.ident, ty, encode, decode)
}

/// Returns the type, encoder and decoder of a record of `aspen:function/types`, which the host
/// recognizes by its field.
fn exact_type(fields: &Fields) -> Option<(TokenStream, TokenStream, TokenStream)> {
    let field = fields.iter().next().filter(|_| fields.len() == 1)?.ident.as_ref()?;
    let (ty, convert) = match &*field.to_string() {
        "decimal_text" => (quote!(Decimal), quote!(to_string)),
        "date_text" => (quote!(Date), quote!(to_string)),
        "unix_micros" => (quote!(Timestamp), quote!(timestamp_micros)),
        "uuid_text" => (quote!(Uuid), quote!(to_string)),
        _ => return None,
    };
    Some((
        quote!(<::aspen_guest::#ty as ::aspen_guest::Column>::TYPE),
        quote!(out.value(&self.#field);),
        quote!(Self { #field: input.value::<::aspen_guest::#ty>().#convert() }),
    ))
}

fn implement(
    ident: &Ident,
    ty: TokenStream,
    encode: TokenStream,
    decode: TokenStream,
) -> TokenStream {
    let sdk = quote!(::aspen_guest::table);
    quote! {
        #[deny(unreachable_patterns)]
        #[allow(clippy::init_numbered_fields)]
        impl #sdk::Column for #ident {
            const TYPE: #sdk::Json = #ty;

            fn encode(&self, out: &mut #sdk::Encoder) {
                #encode
            }

            #[inline]
            fn decode(input: &mut #sdk::Decoder<'_>) -> Self {
                #decode
            }
        }
    }
}

pub(crate) fn row(input: &DeriveInput) -> Result<TokenStream> {
    let ident = &input.ident;
    let fields = named_fields(input)?;
    let mut described = vec![];
    for (name, field) in &fields {
        let (ty, options) = options(field)?;
        let open = format!("{{\"name\":\"{}\",\"type\":", name.unraw());
        described.push(join(&open, [ty], &(options + "}")));
    }
    let names: Vec<_> = fields.iter().map(|(name, _)| name).collect();
    let described = join("[", described, "]");
    let count = names.len();
    let sdk = quote!(::aspen_guest::table);
    Ok(quote! {
        impl #sdk::Row for #ident {
            const FIELDS: #sdk::Json = #described;

            fn write_row<'a>(&self, out: &'a mut #sdk::Encoder) -> &'a mut #sdk::Encoder {
                out.array(#count) #(.value(&self.#names))*
            }

            fn read_row(input: &mut #sdk::Decoder<'_>) -> Self {
                // A local copy stays in registers.
                let mut local = *input;
                local.length();
                let row = Self { #(#names: local.value()),* };
                *input = local;
                row
            }
        }
    })
}

/// A decimal's precision and scale.
pub(crate) type Digits = (u8, u8);

/// Reads `#[column(...)]`. Returns the field's digits, and further entries for its JSON object.
pub(crate) fn read_options(field: &syn::Field) -> Result<(Option<Digits>, String)> {
    let mut entries = String::new();
    let mut precision = None;
    let mut scale = None;
    for attribute in field.attrs.iter().filter(|it| it.path().is_ident("column")) {
        attribute.parse_nested_meta(|option| {
            let number = || option.value()?.parse::<LitInt>()?.base10_parse::<u8>();
            match &*option.path.require_ident()?.to_string() {
                "default" => {
                    entries += &format!(",\"default\":{}", literal(&option.value()?.parse()?)?)
                }
                "renamed_from" => {
                    let name: LitStr = option.value()?.parse()?;
                    entries += &format!(",\"renamed_from\":[{}]", quoted(&name.value()));
                }
                "sql_type" => {
                    let name: LitStr = option.value()?.parse()?;
                    entries += &format!(",\"sql_type\":{}", quoted(&name.value()));
                }
                "precision" => precision = Some(number()?),
                "scale" => scale = Some(number()?),
                _ => {
                    let message = "expected default, renamed_from, sql_type, precision or scale";
                    return Err(option.error(message));
                }
            }
            Ok(())
        })?;
    }
    let digits = precision.or(scale).map(|_| (precision.unwrap_or(18), scale.unwrap_or(0)));
    Ok((digits, entries))
}

/// Returns a field's type, and further entries for its JSON object.
fn options(field: &syn::Field) -> Result<(TokenStream, String)> {
    let (digits, entries) = read_options(field)?;
    let ty = &field.ty;
    let mut ty = quote!(<#ty as ::aspen_guest::table::Column>::TYPE);
    if let Some((precision, scale)) = digits {
        let digits = format!("[{precision},{scale}]");
        ty = quote!({
            let plain = #ty;
            let ty = ::aspen_guest::table::Json::WithDigits(#digits, &#ty);
            assert!(ty.size() != plain.size(), "only a decimal has a precision and a scale");
            ty
        });
        ty = quote!(const #ty);
    }
    Ok((ty, entries))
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
    quote!(::aspen_guest::table::Json::Join(#open, &[#(#parts),*], #close))
}

fn text(text: &str) -> TokenStream {
    join(text, [], "")
}

fn payload(fields: &Fields) -> Result<Payload> {
    let variables: Vec<_> = (0..fields.len()).map(|at| format_ident!("__field{at}")).collect();
    let mut parts = vec![];
    for (field, variable) in fields.iter().zip(&variables) {
        let name = field.ident.as_ref().map(|it| it.unraw().to_string().to_snake_case());
        let (mut ty, entries) = options(field)?;
        if !entries.is_empty() {
            let message =
                "only the fields of a table can have `default`, `renamed_from` or `sql_type`";
            return Err(Error::new_spanned(field, message));
        }
        if let Some(name) = &name {
            ty = join(&(quoted(name) + ":"), [ty], "");
        }
        parts.push((name, ty, variable));
    }
    // A record is stored in the order of its names. The sort leaves a tuple unchanged.
    parts.sort_by(|a, b| a.0.cmp(&b.0));
    let (mut types, stored): (Vec<_>, Vec<_>) = parts.into_iter().map(|it| (it.1, it.2)).unzip();
    let count = fields.len();
    let is_record = matches!(fields, Fields::Named(_));
    let is_array = count > usize::from(!is_record);
    let write_head = is_array.then(|| quote!(out.array(#count);));
    let read_head = is_array.then(|| quote!(input.length();));
    let members = fields.members();
    Ok(Payload {
        ty: match (is_array, is_record) {
            (false, _) => types.pop(),
            (true, true) => Some(join("{\"record\":{", types, "}}")),
            (true, false) => Some(join("{\"tuple\":[", types, "]}")),
        },
        fields: quote!({ #(#members: #variables),* }),
        encode: quote!(#write_head #(out.value(#stored);)*),
        decode: quote!(#read_head #(let #stored = input.value();)*),
    })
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
        Expr::Path(it) if it.path.segments.len() > 1 => {
            it.path.segments.last().map(|it| quoted(&it.ident.to_string().to_kebab_case()))
        }
        Expr::Array(it) => Some(format!(
            "[{}]",
            it.elems.iter().map(literal).collect::<Result<Vec<_>>>()?.join(",")
        )),
        Expr::Block(it) if it.block.stmts.is_empty() => Some("{}".into()),
        _ => None,
    };
    let expected =
        "expected a number, a boolean, a string, a variant such as Status::Open, [] or {}";
    json.ok_or_else(|| Error::new_spanned(expression, expected))
}

pub(crate) fn quoted(text: &str) -> String {
    let escape = |letter: char| match letter {
        '"' | '\\' | '\0'..' ' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.into(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
