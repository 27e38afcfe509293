//! Encodes the replies of an in-process master as RESP3; redis-rs only encodes commands.

use super::store::Answer;
use redis::Value;

/// Encodes a reply.
pub(super) fn encode(answer: &Answer) -> Vec<u8> {
    let mut bytes = Vec::new();
    match answer {
        Ok(value) => write(&mut bytes, value),
        Err(error) => line(&mut bytes, '-', error.text()),
    }
    bytes
}

/// Encodes a pub/sub push message.
pub(super) fn push(values: &[Value]) -> Vec<u8> {
    let mut bytes = Vec::new();
    list(&mut bytes, '>', values);
    bytes
}

fn write(bytes: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Okay => line(bytes, '+', "OK"),
        Value::SimpleString(text) => line(bytes, '+', text),
        Value::Int(number) => line(bytes, ':', &number.to_string()),
        Value::BulkString(text) => {
            line(bytes, '$', &text.len().to_string());
            bytes.extend_from_slice(text);
            bytes.extend_from_slice(b"\r\n");
        }
        Value::Array(values) => list(bytes, '*', values),
        Value::ServerError(error) => {
            let text = format!("{} {}", error.code(), error.details().unwrap_or_default());
            line(bytes, '-', &text);
        }
        Value::Map(pairs) => {
            line(bytes, '%', &pairs.len().to_string());
            for (name, value) in pairs {
                write(bytes, name);
                write(bytes, value);
            }
        }
        // Nil; no other type is ever produced.
        _ => line(bytes, '_', ""),
    }
}

fn list(bytes: &mut Vec<u8>, mark: char, values: &[Value]) {
    line(bytes, mark, &values.len().to_string());
    for value in values {
        write(bytes, value);
    }
}

fn line(bytes: &mut Vec<u8>, mark: char, text: &str) {
    bytes.extend_from_slice(format!("{mark}{text}\r\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read_back_as_they_were() {
        let bulk = |text: &str| Value::BulkString(text.into());
        let values = [
            Value::Okay,
            Value::Nil,
            Value::Int(-7),
            bulk("a\r\nb"),
            Value::SimpleString("PONG".to_owned()),
            Value::Array(vec![Value::Int(1), bulk("")]),
            Value::Map(vec![(bulk("proto"), Value::Int(3))]),
        ];
        for value in values {
            let bytes = encode(&Ok(value.clone()));
            assert_eq!(redis::parse_redis_value(&bytes).unwrap(), value);
        }
    }
}
