//! Requests that move bytes. Large objects go in pieces, so that memory is bounded and no request reaches the client's time limit.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
    ops::Range,
};

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream, stream::FuturesUnordered};
use object_store::{
    Error, GetOptions, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion,
    path::Path as Key,
};

use super::{failure::failure, runtime::unless_stopped};

/// The smallest part of an upload that S3 takes.
pub(super) const PIECE_BYTES: u64 = 5 * 1024 * 1024;
/// How many pieces are in flight.
pub(super) const AT_ONCE: usize = 4;
/// The most parts of an upload that S3 takes.
const MOST_PARTS: u64 = 10_000;

/// A small object with its version, if it exists.
pub(super) async fn get(store: &dyn ObjectStore, key: &Key) -> io::Result<Option<(Bytes, UpdateVersion)>> {
    let found = match store.get(key).await {
        Err(Error::NotFound { .. }) => return Ok(None),
        found => found.map_err(failure)?,
    };
    let version = UpdateVersion { e_tag: found.meta.e_tag.clone(), version: found.meta.version.clone() };
    Ok(Some((found.bytes().await.map_err(failure)?, version)))
}

/// Exactly these bytes of an object.
pub(super) async fn get_range(store: &dyn ObjectStore, key: &Key, range: Range<u64>) -> io::Result<Vec<u8>> {
    let length = (range.end - range.start) as usize;
    let mut pieces = stream::iter(pieces(range)).map(|piece| store.get_range(key, piece)).buffered(AT_ONCE);
    let mut content = Vec::with_capacity(length);
    while let Some(piece) = pieces.try_next().await.map_err(failure)? {
        content.extend_from_slice(&piece);
    }
    if content.len() == length { Ok(content) } else { Err(changed()) }
}

/// See [`super::Prefix::download`].
pub(super) async fn download(
    store: &dyn ObjectStore,
    object: &ObjectMeta,
    mut file: &File,
    on_bytes: &dyn Fn(u64),
) -> io::Result<Option<String>> {
    let requests = pieces(0..object.size).map(|piece| get_unchanged(store, object, piece));
    let (mut pieces, mut first) = (stream::iter(requests).buffered(AT_ONCE), None);
    while let Some((content, found)) = pieces.try_next().await? {
        // For object stores that ignore the condition.
        if found.size != object.size || first.get_or_insert_with(|| found.clone()).e_tag != found.e_tag {
            return Err(changed());
        }
        file.write_all(&content)?;
        on_bytes(content.len() as u64);
    }
    // S3 has this word for objects from before versions were turned on.
    Ok(first.and_then(|found| found.version).filter(|version| version != "null"))
}

async fn get_unchanged(
    store: &dyn ObjectStore,
    object: &ObjectMeta,
    range: Range<u64>,
) -> io::Result<(Bytes, ObjectMeta)> {
    let options =
        GetOptions { if_match: object.e_tag.clone(), range: Some(range.into()), ..GetOptions::default() };
    let found = store.get_opts(&object.location, options).await.map_err(|cause| match cause {
        Error::Precondition { .. } | Error::NotFound { .. } => changed(),
        cause => failure(cause),
    })?;
    let described = found.meta.clone();
    Ok((found.bytes().await.map_err(failure)?, described))
}

/// Writes a small object on a condition. Returns whether it has this content now.
pub(super) async fn put_if(
    store: &dyn ObjectStore,
    key: &Key,
    content: Bytes,
    mode: PutMode,
) -> io::Result<bool> {
    match store.put_opts(key, content.clone().into(), mode.into()).await {
        Ok(_) => return Ok(true),
        Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => {}
        Err(cause) => return Err(failure(cause)),
    }
    // The client repeats a request that was answered with an error. If that took effect, the refusal is because of our own object.
    let found = store.get(key).await.map_err(failure)?;
    Ok(found.meta.size == content.len() as u64 && found.bytes().await.map_err(failure)? == content)
}

/// See [`super::Prefix::put`].
pub(super) async fn upload(
    store: &dyn ObjectStore,
    key: &Key,
    mut file: &File,
    replaces: bool,
    on_bytes: &dyn Fn(u64),
) -> io::Result<bool> {
    let bytes = file.metadata()?.len();
    file.rewind()?;
    if bytes <= PIECE_BYTES {
        let mode = if replaces { PutMode::Overwrite } else { PutMode::Create };
        return unless_stopped(put_if(store, key, read(file, bytes)?, mode)).await;
    }
    let mut upload = unless_stopped(store.put_multipart(key).map_err(failure)).await?;
    let sending = async {
        unless_stopped(send_parts(upload.as_mut(), file, bytes, on_bytes)).await?;
        // The client cannot complete an upload on a condition, so this is asked as late as possible.
        if !replaces {
            match store.head(key).await {
                Ok(_) => return Ok(false),
                Err(Error::NotFound { .. }) => {}
                Err(cause) => return Err(failure(cause)),
            }
        }
        upload.complete().await.map(|_| true).map_err(failure)
    };
    let sent: io::Result<bool> = sending.await;
    if !matches!(sent, Ok(true)) {
        // The first error says more. The parts are not visible.
        let _ = upload.abort().await;
    }
    sent
}

async fn send_parts(
    upload: &mut dyn MultipartUpload,
    file: &File,
    bytes: u64,
    on_bytes: &dyn Fn(u64),
) -> io::Result<()> {
    let part_bytes = PIECE_BYTES.max(bytes.div_ceil(MOST_PARTS));
    let (mut in_flight, mut left, mut sent) = (FuturesUnordered::new(), bytes, 0);
    loop {
        while left > 0 && in_flight.len() < AT_ONCE {
            let length = part_bytes.min(left);
            in_flight.push(upload.put_part(read(file, length)?.into()).map_ok(move |()| length));
            left -= length;
        }
        let Some(length) = in_flight.try_next().await.map_err(failure)? else { return Ok(()) };
        sent += length;
        on_bytes(sent);
    }
}

/// Removes objects, if they exist.
pub(super) async fn remove(store: &dyn ObjectStore, keys: Vec<Key>) -> io::Result<()> {
    let mut removed = store.delete_stream(stream::iter(keys).map(Ok).boxed());
    while let Some(outcome) = removed.next().await {
        match outcome {
            Ok(_) | Err(Error::NotFound { .. }) => {}
            Err(cause) => return Err(failure(cause)),
        }
    }
    Ok(())
}

fn pieces(Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    (start..end).step_by(PIECE_BYTES as usize).map(move |from| from..end.min(from + PIECE_BYTES))
}

/// The next bytes of a file.
fn read(mut file: &File, bytes: u64) -> io::Result<Bytes> {
    let mut content = vec![0; bytes as usize];
    file.read_exact(&mut content)?;
    Ok(content.into())
}

fn changed() -> io::Error {
    io::Error::other("it has changed while it was read; run the command again")
}
