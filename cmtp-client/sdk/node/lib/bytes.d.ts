/// <reference types="node" />

/** The type of bodies and proofs. The build for browsers replaces this file. */
export type Bytes = Buffer;
