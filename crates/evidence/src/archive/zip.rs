//! ZIP files without compression and without times, so that equal files make equal archives.

use std::io::{self, Cursor, Write};

use zip::{CompressionMethod, DateTime, System, ZipWriter, write::SimpleFileOptions};

use super::File;

/// The bytes of an archive with these files, in their order.
///
/// # Errors
/// Two files have the same name, or one has more than 4 GiB.
pub fn zipped(files: &[File]) -> io::Result<Vec<u8>> {
    // The default time is the first that the format knows. Without a system, the bytes would differ on Windows.
    let options = SimpleFileOptions::DEFAULT
        .compression_method(CompressionMethod::Stored)
        .last_modified_time(DateTime::DEFAULT)
        .system(System::Unix)
        .unix_permissions(0o644);
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for File { name, content } in files {
        archive.start_file(name, options)?;
        archive.write_all(content)?;
    }
    Ok(archive.finish()?.into_inner())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn an_archive_has_the_published_form() {
        let files = [("a.txt", "one"), ("b.txt", "")]
            .map(|(name, content)| File { name: name.to_owned(), content: content.into() });
        let hex = hex::encode(zipped(&files).expect("fits"));
        expect!["504b03040a000000000000002100f1866c7a030000000300000005000000612e7478746f6e65504b03040a00000000000000210000000000000000000000000005000000622e747874504b01020a030a000000000000002100f1866c7a0300000003000000050000000000000000000000a48100000000612e747874504b01020a030a000000000000002100000000000000000000000000050000000000000000000000a48126000000622e747874504b0506000000000200020066000000490000000000"].assert_eq(&hex);
    }
}
