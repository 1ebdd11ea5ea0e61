//! Errors of the macro `service`. This compiles the crate once more, so only the gate runs it: `cargo test --workspace --test slow`.

#[test]
fn what_cannot_travel_is_refused_where_it_stands() {
    trybuild::TestCases::new().compile_fail("tests/refused/*.rs");
}
