// The component kit. Pages import it from here.
export * from "./Button";
export * from "./Dialog";
export * from "./Display";
export * from "./Form";
export * from "./Layout";
export * from "./Lazy";
export * from "./Limit";
export * from "./Menu";
export * from "./Rows";
export * from "./States";
export * from "./Table";
export * from "./Toast";
