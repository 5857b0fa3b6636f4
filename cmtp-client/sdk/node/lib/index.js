export { connect } from "./addon.js";
export * from "./errors.js";
export { proofOf } from "./fetch.js";
export { verify } from "./verify.js";
