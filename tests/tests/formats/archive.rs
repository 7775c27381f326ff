//! Stores directories as gzipped tar archives. Equal files produce equal archives.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

/// Directory entries that are omitted because they belong to a running process rather than to the
/// node's data.
const LEFT_OUT: [&str; 2] = ["lock", "modules"];

/// File contents, keyed by path within a directory.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Reads the files in a directory recursively.
pub fn files(directory: &Path) -> Files {
    let mut files = Files::new();
    collect(directory, "", &mut files);
    files
}

fn collect(directory: &Path, prefix: &str, files: &mut Files) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if LEFT_OUT.contains(&name) {
            continue;
        }
        let name = format!("{prefix}{name}");
        match path.is_dir() {
            true => collect(&path, &format!("{name}/"), files),
            false => drop(files.insert(name, fs::read(path).unwrap())),
        }
    }
}

/// Packs files into an archive.
pub fn pack(files: &Files) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(vec![], Compression::default()));
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, name, &bytes[..]).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}

/// Extracts an archive into `directory`.
pub fn unpack(packed: &[u8], directory: &Path) {
    tar::Archive::new(GzDecoder::new(packed)).unpack(directory).unwrap();
}
