// Export, import and duplication of keys.

// The buttons for one opened key. `onDone` is called after a key was created.
export const transferButtons = (_key, _db, _onDone) => [];
