//! Helpers of the tests in `wire::watches`.

use serde_json::Value;

use super::http_client::Lines;

pub(crate) async fn next(lines: &mut Lines) -> Value {
    let mut result = lines.next().await.unwrap()["result"].take();
    result.as_object_mut().unwrap().remove("header");
    result
}
