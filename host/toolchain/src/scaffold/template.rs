//! The language-independent parts of a project template.

/// The WIT for a new function in a language whose tools require explicit imports.
pub(super) const WIT_WITH_IMPORTS: &str = "/// A starter function that maintains named counters.
package example:NAME;

world NAME {
    import aspen:function/store@0.1.0;
    import aspen:function/context@0.1.0;

    /// Adds `amount` to the named counter and returns the new value.
    /// @tag name
    export add: func(name: string, amount: u64) -> result<u64, string>;
}
";

/// The files of a new function.
pub(super) struct Template {
    /// The user-editable files, by path. `NAME` is replaced with the function's name.
    pub own: Vec<(String, String)>,
    /// The directory of the SDK.
    pub sdk_directory: &'static str,
    /// The files of the SDK, by their path in its directory.
    pub sdk: &'static [(&'static str, &'static str)],
    /// The output file of `aspen build`.
    pub component: String,
}
