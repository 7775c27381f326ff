//! The files of a new function, whatever its language.

/// The WIT for a new function in a language whose tools require explicit imports.
pub(super) const WIT_WITH_IMPORTS: &str = "/// A counter: start from here.
package example:NAME;

world NAME {
    import aspen:function/store@0.1.0;
    import aspen:function/context@0.1.0;

    /// Adds to the counter of this name and gives its new value.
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
    /// The file that `aspen build` makes.
    pub component: String,
}
