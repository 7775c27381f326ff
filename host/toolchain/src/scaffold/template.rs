//! The language-independent parts of a project template.

/// The files of a new function.
pub(super) struct Template {
    /// The user-editable files, by path. `NAME` is replaced with the function's name.
    pub own: Vec<(String, String)>,
    /// The directory of the SDK.
    pub sdk_directory: &'static str,
    /// The files of the SDK, by their path in its directory.
    pub sdk: &'static [(&'static str, &'static [u8])],
    /// The output file of `aspen build`.
    pub component: String,
}

/// Lists files in a directory of `guest-sdk`, each with its content.
macro_rules! sdk_files {
    ($directory:literal, [$($name:literal),+ $(,)?]) => {
        &[$((
            $name,
            include_bytes!(concat!("../../../../guest-sdk/", $directory, "/", $name)),
        )),+]
    };
}

pub(super) use sdk_files;
