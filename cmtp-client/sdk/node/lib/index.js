export * from "./errors.js";
export { proofOf } from "./fetch.js";
export { connect } from "./node.js";
export { verify } from "./verify.js";
