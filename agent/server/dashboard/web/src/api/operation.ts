import { api, APIError, path } from "./request";
import type { Operation } from "./schema";
import { reword } from "./wording";

/** Waits until an operation has ended. It throws an APIError unless the operation succeeded. */
export async function waitFor(operation: Operation): Promise<Operation> {
  while (!operation.ended) operation = await api.get<Operation>(path`/v1/operations/${operation.id}?wait=30`);
  if (operation.status === "done") return operation;
  throw new APIError("failed", reword(operation.error ?? `the operation ${operation.status}`));
}
