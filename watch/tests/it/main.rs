//! Integration tests of the hub: single rules, a model-based test, the index and memory use.

mod index;
mod memory;
mod model;
mod rules;
mod store;
mod supply;
