import { useLayoutEffect, useReducer } from "preact/hooks";

/** A value outside the component tree that components can subscribe to. */
export class Store<T> {
  private listeners = new Set<(value: T) => void>();

  constructor(public value: T) {}

  set(value: T) {
    if (value === this.value) return;
    this.value = value;
    for (const listener of [...this.listeners]) listener(value);
  }

  /** Calls the listener after each change. Returns the function that unsubscribes. */
  subscribe(listener: (value: T) => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }
}

/** Returns the store's value, and renders the component again when the value changes. */
export function useStore<T>(store: Store<T>): T {
  const [, render] = useReducer<number, void>((n) => n + 1, 0);
  const value = store.value;
  useLayoutEffect(() => {
    if (store.value !== value) render();
    return store.subscribe(() => render());
  }, [store]);
  return value;
}
