//! Text and HTML views of a CMTP message.
//!
//! This crate does no I/O and builds for `wasm32`, so the terminal and the browser show the same.
//! Start from [`tree`] or [`page()`].

mod fit;
mod page;
mod render;
pub mod value;
mod walk;

pub use crate::fit::fit;
pub use crate::page::{SavedFile, article, page, target_text};
pub use crate::render::{Paint, Style, tree, untrusted_tree};
pub use crate::value::{PrintableJson, printable};
pub use crate::walk::walk;
