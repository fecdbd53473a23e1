declare const untyped: unique symbol;

/** Only an argument of type `any`, such as parsed JSON, matches an overload that requires this type. */
export interface Untyped {
  readonly [untyped]: never;
}
