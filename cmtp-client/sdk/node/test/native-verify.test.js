// The native library gives the same results as the WebAssembly module, which is absent here.

import "./verify.test.js?native";
