//! An HTTP client that sends a request exactly as it is written.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};

use cmtp_tests::door::ApiDoor;

use super::message::{Message, PATIENCE, read_line};

/// A request, which gets a connection of its own.
#[derive(Clone, Debug)]
pub struct Call(pub Message);

impl Call {
    /// `line` is a method and a request target, such as `GET /a?b`.
    pub fn new(line: &str) -> Self {
        Self(Message { line: format!("{line} HTTP/1.1"), ..Message::default() })
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.0.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn headers(self, headers: &[(&str, &str)]) -> Self {
        headers.iter().fold(self, |call, (name, value)| call.header(name, value))
    }

    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.0.body = body.into();
        let length = self.0.body.len().to_string();
        self.header("content-length", &length)
    }

    /// Sends the request and reads the whole response.
    #[track_caller]
    pub fn to(&self, door: &ApiDoor) -> Message {
        self.try_to(&door.address).unwrap_or_else(|error| panic!("{error}: {}", door.log()))
    }

    pub fn try_to(&self, address: &str) -> io::Result<Message> {
        self.send(address)?.response()?.finish()
    }

    /// Sends the whole request before it reads anything.
    pub fn send(&self, address: &str) -> io::Result<Sent> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(PATIENCE)?;
        let mut head = format!("{}\r\n", self.0.line);
        if self.0.values("host").is_empty() {
            head += &format!("host: {address}\r\n");
        }
        head.extend(self.0.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        stream.write_all(&[head.as_bytes(), b"\r\n", &self.0.body].concat())?;
        Ok(Sent { reader: BufReader::new(stream), is_head: self.0.line.starts_with("HEAD ") })
    }
}

/// A request that awaits its response.
pub struct Sent {
    reader: BufReader<TcpStream>,
    is_head: bool,
}

impl Sent {
    /// Closes the sending side of the connection.
    pub fn half_close(self) -> Self {
        self.reader.get_ref().shutdown(Shutdown::Write).unwrap();
        self
    }

    /// Sends more of the request.
    pub fn write(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).unwrap();
    }

    /// Waits for the head of the response.
    pub fn response(mut self) -> io::Result<Response> {
        let head = Message::read_head(&mut self.reader)?;
        let has_no_body = self.is_head || [204, 304].contains(&head.status());
        let remaining = if has_no_body { Some(0) } else { head.length() };
        Ok(Response { head, reader: self.reader, remaining })
    }
}

/// A response whose body is unread. Dropping it closes the connection.
pub struct Response {
    pub head: Message,
    reader: BufReader<TcpStream>,
    /// `None` for a chunked body.
    remaining: Option<usize>,
}

impl Response {
    /// Reads the next part of the body, which is empty at the end.
    pub fn part(&mut self) -> io::Result<Vec<u8>> {
        let length = match self.remaining {
            Some(remaining) => remaining.min(1 << 16),
            None => usize::from_str_radix(&read_line(&mut self.reader)?, 16).unwrap(),
        };
        let mut part = vec![0; length];
        self.reader.read_exact(&mut part)?;
        match &mut self.remaining {
            Some(remaining) => *remaining -= length,
            None => assert_eq!(read_line(&mut self.reader)?, ""),
        }
        Ok(part)
    }

    pub fn finish(mut self) -> io::Result<Message> {
        loop {
            match self.part()? {
                part if part.is_empty() => return Ok(self.head),
                part => self.head.body.extend_from_slice(&part),
            }
        }
    }

    /// Asserts that the connection ends before the body does, and without further data.
    #[track_caller]
    pub fn assert_broken(mut self) {
        let error = self.part().unwrap_err();
        let is_closed = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
        assert!(is_closed.contains(&error.kind()), "{error}");
    }
}
