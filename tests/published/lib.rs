//! Only its dependencies are built.
