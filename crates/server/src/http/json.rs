//! Answers a method of gRPC that is sent as JSON. It becomes a call of gRPC, so roles and forwarding apply as to any other.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method as HttpMethod, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::{Buf, BufMut};
use http_body_util::BodyExt;
use lineate_console::api::{Failure, Method};
use lineate_proto::status;
use lineate_service::{App, Error, http::HttpError};
use tonic::{Code, Status};

use super::sites;
use crate::middleware::admit;

/// A flag for compression, and the length.
const FRAME_HEAD_BYTES: usize = 5;

/// Translates a request, has `call` answer it, and translates the answer.
pub(crate) async fn answer<Calling: Future<Output = Response>>(
    app: &App,
    mut request: Request,
    call: impl FnOnce(Request) -> Calling,
) -> Response {
    if let Err(refusal) = sites::check_program(&request) {
        return HttpError(refusal).into_response();
    }
    // Before the body is read, so that a stranger cannot make the server keep one.
    if let Err(refusal) = admit(app, &mut request, true).await {
        return HttpError(refusal).into_response();
    }
    let translated = async {
        let method = Method::at(request.uri().path())?;
        if request.method() != HttpMethod::POST {
            return Ok((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")]).into_response());
        }
        let (mut head, body) = request.into_parts();
        let message = method.request(&head.headers, body).await?;
        let of_body = [
            header::CONTENT_LENGTH,
            header::TRANSFER_ENCODING,
            header::CONNECTION,
            header::EXPECT,
            header::UPGRADE,
        ];
        of_body.iter().for_each(|name| drop(head.headers.remove(name)));
        head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        head.headers.insert(header::TE, HeaderValue::from_static("trailers"));
        let mut frame = vec![0];
        frame.put_u32(message.len() as u32);
        frame.extend(message);
        method.response(reply(call(Request::from_parts(head, Body::from(frame))).await).await?).await
    };
    translated.await.into_response()
}

/// The one message of a response. Its service has limited its size.
async fn reply(response: Response) -> Result<bytes::Bytes, Failure> {
    let failure = |status: Status| Failure(status::to_detail(&status));
    let (head, body) = response.into_parts();
    let body = body
        .collect()
        .await
        .map_err(|cause| failure(Status::unavailable(format!("the answer was cut off: {cause}"))))?;
    match Status::from_header_map(body.trailers().unwrap_or(&head.headers)) {
        Some(status) if status.code() != Code::Ok => return Err(failure(status)),
        Some(_) => {}
        None => return Err(failure(Status::unavailable("the answer was cut off"))),
    }
    let mut message = body.to_bytes();
    if message.len() < FRAME_HEAD_BYTES {
        return Err(Error::Stopped("a method returned no message".to_owned()).into());
    }
    message.advance(FRAME_HEAD_BYTES);
    Ok(message)
}
