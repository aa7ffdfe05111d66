//! Tests of the public interface.

mod model;
mod rules;
