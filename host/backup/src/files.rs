//! The directory of a backup, and the keys that encrypt and decrypt its files.
//!
//! Encrypted files use the age format (age-encryption.org/v1) and the `.age` extension. Guarantees
//! that, if there is a recipient, content is encrypted before it reaches disk. Manifests are not
//! encrypted, so anyone with access to a backup can see its size and age, and can resume it if it
//! was interrupted.

use std::collections::BTreeSet;
use std::fs::{DirEntry, File, TryLockError};
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use age::stream::StreamWriter;
use age::{Decryptor, Encryptor, x25519};
use aspen_core::sync::Mutex;
use aspen_node::{DirectoryError, replace_file};
use snafu::{ResultExt, ensure};

use super::error::*;

/// The extension of encrypted files.
const ENCRYPTED: &str = ".age";

/// Backup encryption keys.
#[derive(Default)]
pub struct Keys {
    /// Public keys to encrypt new files for. If empty, files are not encrypted.
    #[expect(deprecated, reason = "only X25519 keys work with every age release")]
    pub recipients: Vec<x25519::Recipient>,
    /// Secret keys for decryption.
    pub identities: Vec<x25519::Identity>,
}

/// A directory of backup files.
#[derive(Clone)]
pub struct Files {
    directory: PathBuf,
    keys: Arc<Keys>,
    /// The archive that completed files are moved into.
    stream: Option<Arc<Mutex<Archive>>>,
}

/// A tar stream.
struct Archive {
    builder: tar::Builder<Box<dyn Write + Send>>,
    /// The total size of the files in it.
    file_bytes: u64,
}

/// A file open for writing.
pub enum Sink {
    Plain(BufWriter<File>),
    Encrypted(StreamWriter<BufWriter<File>>),
}

impl Files {
    /// Creates a handle to a directory, which need not exist.
    pub fn new(directory: &Path, keys: Keys) -> Files {
        Files { directory: directory.to_path_buf(), keys: Arc::new(keys), stream: None }
    }

    /// Streams completed files to `output` as a tar archive.
    pub fn streamed(self, output: impl Write + Send + 'static) -> Files {
        let archive = Archive { builder: tar::Builder::new(Box::new(output)), file_bytes: 0 };
        Files { stream: Some(Arc::new(Mutex::new(archive))), ..self }
    }

    /// Moves a completed file into the tar stream, if the backup is being streamed.
    pub fn move_to_stream(&self, name: &str) -> Result<(), BackupError> {
        let Some(stream) = &self.stream else { return Ok(()) };
        let Archive { builder, file_bytes } = &mut *stream.lock();
        let path = self.directory.join(name);
        *file_bytes += path.metadata().context(IoSnafu { what: "read", path: &path })?.len();
        let sent = builder.append_path_with_name(path, name);
        sent.and_then(|()| builder.get_mut().flush())
            .context(IoSnafu { what: "print", path: name })?;
        self.remove(name)
    }

    /// Returns the total size of the files in the tar stream, or else of those in the directory.
    /// Subdirectories are not included.
    pub fn file_bytes(&self) -> Result<u64, BackupError> {
        if let Some(stream) = &self.stream {
            return Ok(stream.lock().file_bytes);
        }
        let size = |entry: std::io::Result<DirEntry>| {
            entry?.metadata().map(|it| if it.is_file() { it.len() } else { 0 })
        };
        let total = std::fs::read_dir(&self.directory).and_then(|files| files.map(size).sum());
        total.context(IoSnafu { what: "read", path: &self.directory })
    }

    /// Returns the subdirectory `name`.
    pub fn inside(&self, name: &str) -> Files {
        Files { directory: self.directory.join(name), ..self.clone() }
    }

    /// Returns the directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Creates the directory and locks it against other writers until the returned file is dropped.
    pub fn lock(&self) -> Result<File, BackupError> {
        let path = &self.directory;
        let opened = std::fs::create_dir_all(path).and_then(|()| File::open(path));
        let directory = opened.context(IoSnafu { what: "create", path })?;
        match directory.try_lock() {
            Ok(()) => Ok(directory),
            Err(TryLockError::WouldBlock) => InUseSnafu { path }.fail(),
            Err(TryLockError::Error(error)) => Err(error).context(IoSnafu { what: "lock", path }),
        }
    }

    /// Returns true if new files are encrypted.
    pub fn encrypts(&self) -> bool {
        !self.keys.recipients.is_empty()
    }

    /// Returns the public keys for which new files are encrypted, in sorted order.
    pub fn recipients(&self) -> Vec<String> {
        let keys: BTreeSet<String> = self.keys.recipients.iter().map(ToString::to_string).collect();
        keys.into_iter().collect()
    }

    /// Resumes a backup encrypted for `recipients`. Uses those recipients if none are configured,
    /// and fails if the configured recipients differ.
    pub fn continued(&self, recipients: &[String]) -> Result<Files, BackupError> {
        let path = &self.directory;
        let is_same = !self.encrypts() || self.recipients() == recipients;
        ensure!(is_same, OtherRecipientsSnafu { path, recipients });
        let parsed = recipients.iter().map(|key| key.parse()).collect::<Result<_, &str>>();
        let recipients = parsed.or_else(|reason| CorruptSnafu { path, reason }.fail())?;
        let keys = Keys { recipients, identities: self.keys.identities.clone() };
        Ok(Files { keys: Arc::new(keys), ..self.clone() })
    }

    /// Checks that a file written by [`Self::save`] exists under this name, regardless of its
    /// encryption keys.
    pub fn ensure_present(&self, name: &str) -> Result<(), BackupError> {
        let path = self.directory.join(self.present(name));
        ensure!(path.exists(), MissingSnafu { path });
        Ok(())
    }

    /// Returns the on-disk name for a new file.
    pub fn name(&self, name: String) -> String {
        if self.encrypts() { name + ENCRYPTED } else { name }
    }

    /// Creates a file with a name returned by [`Self::name`].
    pub fn create(&self, name: &str) -> Result<Sink, BackupError> {
        let path = self.directory.join(name);
        let file = File::create(&path).context(IoSnafu { what: "create", path: &path })?;
        self.encrypt(BufWriter::new(file)).context(IoSnafu { what: "write", path })
    }

    fn encrypt(&self, file: BufWriter<File>) -> std::io::Result<Sink> {
        if !self.encrypts() {
            return Ok(Sink::Plain(file));
        }
        let recipients = self.keys.recipients.iter().map(|key| key as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(recipients).map_err(std::io::Error::other)?;
        Ok(Sink::Encrypted(encryptor.wrap_output(file)?))
    }

    /// Opens a file.
    pub fn open(&self, name: &str) -> Result<Box<dyn Read + Send>, BackupError> {
        let path = self.directory.join(name);
        // A manifest may only refer to files in its own directory.
        let is_here = Path::new(name).file_name() == Some(name.as_ref());
        ensure!(is_here, CorruptSnafu { path, reason: "path is outside the backup directory" });
        let file = File::open(&path).context(IoSnafu { what: "open", path: &path })?;
        let file = BufReader::new(file);
        if !name.ends_with(ENCRYPTED) {
            return Ok(Box::new(file));
        }
        ensure!(!self.keys.identities.is_empty(), EncryptedSnafu { path });
        let decrypt = || {
            let identities = self.keys.identities.iter().map(|key| key as &dyn age::Identity);
            Decryptor::new_buffered(file)?.decrypt(identities)
        };
        Ok(Box::new(decrypt().context(DecryptSnafu { path })?))
    }

    /// Writes a complete file, replacing any existing one.
    pub fn save(&self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        let name = self.name(name.into());
        let path = self.directory.join(&name);
        let partial = format!("{name}.partial");
        let mut file = self.create(&partial)?;
        let written = file.write_all(bytes).and_then(|()| file.finish());
        let renamed = written.and_then(|()| std::fs::rename(self.directory.join(&partial), &path));
        if renamed.is_err() {
            // The write's error is the one to report.
            let _ = self.remove(&partial);
        }
        renamed.context(IoSnafu { what: "write", path })?;
        self.move_to_stream(&name)
    }

    /// Returns whether [`Self::save`] wrote a file of this name.
    pub fn has(&self, name: &str) -> bool {
        self.directory.join(self.name(name.into())).exists()
    }

    /// Removes a file if it exists.
    pub fn remove(&self, name: &str) -> Result<(), BackupError> {
        let path = self.directory.join(self.present(name));
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.context(IoSnafu { what: "remove", path }),
        }
    }

    /// Returns the file's name on disk, which depends on whether it was encrypted when written.
    fn present(&self, name: &str) -> String {
        let encrypted = format!("{name}{ENCRYPTED}");
        if self.directory.join(&encrypted).exists() { encrypted } else { name.into() }
    }

    /// Reads a whole file that [`Self::save`] wrote.
    pub fn load(&self, name: &str) -> Result<Vec<u8>, BackupError> {
        let name = self.present(name);
        let mut bytes = vec![];
        let path = self.directory.join(&name);
        let read = self.open(&name)?.read_to_end(&mut bytes);
        read.context(IoSnafu { what: "read", path })?;
        Ok(bytes)
    }

    /// Writes a manifest, replacing any existing one.
    pub fn replace(&self, name: &str, text: &[u8]) -> Result<(), BackupError> {
        let path = self.directory.join(name);
        replace_file(&path, text)
            .map_err(|error| match error {
                DirectoryError::Io { source, .. } => source,
                error => std::io::Error::other(error),
            })
            .context(IoSnafu { what: "write", path })
    }

    /// Reads a manifest, or returns `None` if it does not exist.
    pub fn manifest(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let path = self.directory.join(name);
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            text => text.map(Some).context(IoSnafu { what: "read", path }),
        }
    }
}

impl Sink {
    /// Finishes the file and syncs it to disk.
    pub fn finish(self) -> std::io::Result<()> {
        let file = match self {
            Sink::Plain(file) => file,
            Sink::Encrypted(file) => file.finish()?,
        };
        file.into_inner().map_err(|error| error.into_error())?.sync_all()
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match self {
            Sink::Plain(file) => file.write(bytes),
            Sink::Encrypted(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        match self {
            Sink::Plain(file) => file.flush(),
            Sink::Encrypted(file) => file.flush(),
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn failed_write_names_its_cause_and_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path(), Keys::default());
        for temporary in ["a.new", "a.json.partial"] {
            std::os::unix::fs::symlink("/dev/full", directory.path().join(temporary)).unwrap();
        }
        let path = directory.path().join("a.json");
        let expected = format!("cannot write {}: No space left", path.display());
        for written in [files.replace("a.json", b"{}"), files.save("a.json", b"{}")] {
            let error = written.unwrap_err();
            assert!(error.is_disk_full() && error.to_string().starts_with(&expected), "{error}");
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
