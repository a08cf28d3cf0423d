// The API layer. Pages import it, and the types of the OpenAPI document, from here.
export type * from "./schema";
export { api, APIError, path } from "./request";
export { useQuery, useStatus, type Query } from "./query";
export { useAccess } from "./access";
export { lastEvent } from "./stream";
export { waitFor } from "./operation";
export { reword, titleOf } from "./wording";
